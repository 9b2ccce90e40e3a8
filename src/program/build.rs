//! Builds Lua 5.1 for scripts: the source that `lua-src` ships, with a few patches.
//!
//! Invariant: the build fails unless each patch applies in exactly one place, so no node runs Lua without them. The
//! patched source exists only in Cargo's output folder. `mlua-sys` declares Lua's functions, and builds nothing.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

struct Patch {
    file: &'static str,
    old: &'static str,
    /// In this text, `$old` stands for the old one.
    new: &'static str,
}

const PATCHES: &[Patch] = &[
    // Lua hashes at most 31 bytes of a string, so similar strings share a chain and take quadratic time. Hash all
    // bytes, and those of a long string eight at a time. Short strings keep their hash, and so their order in
    // `pairs`.
    Patch { file: "lstring.c", old: "step = (l>>5)+1;", new: "step = 1;" },
    Patch {
        file: "lstring.c",
        old: "for (l1=l; l1>=step; l1-=step)",
        new: "unsigned long long word, mixed = l; \
              for (l1 = l; l1 >= 32; l1 -= 8) { \
                memcpy(&word, str + l1 - 8, 8); \
                mixed = (mixed ^ word) * 0x9e3779b97f4a7c15ULL; \
                mixed ^= mixed >> 32; \
              } \
              for (h = (unsigned int)mixed; l1 >= step; l1 -= step)",
    },
    // The compiler joins two lists of jumps by walking the first, which takes quadratic time for a long chain of
    // `and`, `or`, `elseif` or `break`, and cannot be interrupted. Walk the shorter list.
    Patch {
        file: "lcode.c",
        old: "int list = *l1;",
        new: "int first = *l1, second = l2; \
              while ((first = getjump(fs, first)) != NO_JUMP) \
                if ((second = getjump(fs, second)) == NO_JUMP) { second = l2; l2 = *l1; *l1 = second; break; } \
              $old",
    },
    // The collector searches all of `__mode` for each table that has it, and cannot be interrupted either.
    Patch {
        file: "lgc.c",
        old: "strchr(svalue(mode), 'k')",
        new: "memchr(svalue(mode), 'k', strnlen(svalue(mode), 64))",
    },
    Patch {
        file: "lgc.c",
        old: "strchr(svalue(mode), 'v')",
        new: "memchr(svalue(mode), 'v', strnlen(svalue(mode), 64))",
    },
    // Tell whether a function has written to what its library has made. New tables, closures and upvalues get the
    // `birthmark`, and each write to one of them passes a barrier of the collector, which notes its marks.
    Patch { file: "lstate.h", old: "lu_byte currentwhite;", new: "$old lu_byte birthmark, written;" },
    Patch { file: "lstate.c", old: "g->gcstate = GCSpause;", new: "$old g->birthmark = g->written = 0;" },
    Patch { file: "lgc.c", old: "o->gch.marked = luaC_white(g)", new: "$old | g->birthmark" },
    Patch { file: "lfunc.c", old: "uv->marked = luaC_white(g)", new: "$old | g->birthmark" },
    Patch {
        file: "lgc.h",
        old: "luaC_barrier(L,p,v) {",
        new: "$old G(L)->written |= obj2gco(p)->gch.marked;",
    },
    Patch { file: "lgc.h", old: "luaC_barriert(L,t,v) {", new: "$old G(L)->written |= (t)->marked;" },
    Patch {
        file: "lapi.c",
        old: "hvalue(obj)->metatable = mt;",
        new: "$old G(L)->written |= hvalue(obj)->marked;",
    },
];

/// Our own functions in C.
const ADDITIONS: &str = "script/additions.c";

/// The libraries that reach files, processes and the insides of the interpreter, and the list that opens them.
const LEFT_OUT: [&str; 5] = ["liolib.c", "loslib.c", "loadlib.c", "ldblib.c", "linit.c"];

/// The argument with which this program builds Lua as it is.
const UNPATCHED: &str = "unpatched";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed={ADDITIONS}");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo names the output folder"));
    let (unpatched, patched) = (out.join(UNPATCHED), out.join("patched"));
    if env::args().nth(1).as_deref() == Some(UNPATCHED) {
        lua_src::Build::new().out_dir(unpatched).opt_level("0").debug(false).build(lua_src::Lua51);
        return;
    }
    fs::create_dir_all(&patched).expect("the output folder is writable");
    let mut sources = Vec::new();
    for path in files(&find_source(&unpatched)) {
        let name = path.file_name().and_then(|name| name.to_str()).expect("Lua's files have plain names");
        let text = fs::read_to_string(&path).expect("Lua's source is readable");
        let text = PATCHES.iter().filter(|patch| patch.file == name).fold(text, apply);
        fs::write(patched.join(name), text).expect("the output folder is writable");
        if name.ends_with(".c") && !LEFT_OUT.contains(&name) {
            sources.push(patched.join(name));
        }
    }
    assert!(PATCHES.iter().all(|patch| patched.join(patch.file).exists()), "each patch has its file");
    compile(&patched, &sources);
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("the folder is readable").path()).collect();
    paths.sort();
    paths
}

/// `lua-src` builds its source, but does not say where that is. The C compiler does: with `-MD`, it writes a rule
/// of `make` for each object, in which the source follows the colon. The flag can only be passed in `CFLAGS`.
fn find_source(unpatched: &Path) -> PathBuf {
    let flags = format!("{} -MD", env::var("CFLAGS").unwrap_or_default());
    let program = env::current_exe().expect("the build script has a path");
    let status = Command::new(program).arg(UNPATCHED).env("CFLAGS", flags).status();
    assert!(status.is_ok_and(|status| status.success()), "lua-src builds Lua");
    let rule = files(&unpatched.join("lib"))
        .into_iter()
        .find(|path| path.to_string_lossy().ends_with("lstring.d"))
        .and_then(|path| fs::read_to_string(path).ok())
        .expect("the C compiler writes dependencies with -MD");
    let (_, prerequisites) = rule.split_once(".o:").expect("the rule is that of an object");
    let (folder, _) = prerequisites.split_once("/lstring.c").expect("the rule names the source");
    let folder = folder.trim_start_matches([' ', '\\', '\n']);
    folder.replace("\\ ", " ").replace("\\#", "#").replace("$$", "$").into()
}

fn apply(mut text: String, patch: &Patch) -> String {
    let places: Vec<_> = text.match_indices(patch.old).map(|(place, _)| place).collect();
    let [place] = places[..] else { panic!("{} has `{}` {} times", patch.file, patch.old, places.len()) };
    text.replace_range(place..place + patch.old.len(), &patch.new.replace("$old", patch.old));
    text
}

fn compile(folder: &Path, sources: &[PathBuf]) {
    let mut build = cc::Build::new();
    build.include(folder).file(ADDITIONS);
    // Scripts choose integers that overflow in Lua's libraries, which must not be undefined behaviour.
    build.files(sources).warnings(false).define("LUA_USE_POSIX", None).flag("-fwrapv");
    if env::var_os("CARGO_CFG_DEBUG_ASSERTIONS").is_some() {
        // Lua checks each call of its interface, and its own invariants.
        build.define("LUA_USE_APICHECK", None).define("lua_assert", "assert").opt_level(1).debug(true);
    }
    // `mlua-sys` calls Lua too, and comes later on the linker's command line.
    build.link_lib_modifier("+whole-archive").compile("lua");
}
