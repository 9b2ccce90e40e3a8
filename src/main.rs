//! The `annulus` binary: the library's command line and allocator.

#[cfg(target_os = "linux")]
mod locked_pages;

#[global_allocator]
static ALLOCATOR: annulus::Allocator = annulus::Allocator;

fn main() -> std::process::ExitCode {
    annulus::main()
}
