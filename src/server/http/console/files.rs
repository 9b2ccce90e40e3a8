//! The files of the console's page, which are part of the program.
//!
//! Invariant: they contain no data of the node, so anyone may load them. The page loads nothing but these.

use ring::rand::SystemRandom;

const PAGE: &str = include_str!("page/index.html");

/// Stands in the page for a number that is used once.
const NONCE: &str = "{nonce}";

/// The name and the content of each of these files.
macro_rules! included {
    ($($name:literal),* $(,)?) => { [$(($name, include_str!(concat!("page/", $name)))),*] };
}

const FILES: &[(&str, &str)] = &included![
    "style.css",
    "main.js",
    "cluster.js",
    "connection.js",
    "dom.js",
    "format.js",
    "health.js",
    "keys.js",
    "node.js",
    "plot.js",
    "ring.js",
    "traffic.js",
    "waits.js",
    "widgets.js",
];

/// The page, and its Content-Security-Policy: the browser runs only the page's script and the modules that this
/// imports, and lets them connect to this node only.
pub(crate) fn page() -> (String, String) {
    let random = ring::rand::generate::<[u8; 16]>(&SystemRandom::new());
    let nonce = random.map(|random| format!("{:032x}", u128::from_be_bytes(random.expose())));
    // Without random numbers the browser runs no script.
    let nonce = nonce.unwrap_or_default();
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; connect-src 'self'; \
         img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'"
    );
    (PAGE.replace(NONCE, &nonce), policy)
}

/// The content type and the content of the file that has this path in a URL.
pub(crate) fn file(path: &str) -> Option<(&'static str, &'static str)> {
    let wanted = path.strip_prefix("/console/")?;
    let (name, content) = FILES.iter().find(|(name, _)| *name == wanted)?;
    let is_style = matches!(name.rsplit_once('.'), Some((_, "css")));
    Some((if is_style { "text/css; charset=utf-8" } else { "text/javascript; charset=utf-8" }, content))
}
