//! The program `annulus-load`. The generator itself is in the library, so that benches and tools can drive it.

fn main() -> std::process::ExitCode {
    annulus_core::panics::abort_on_panic();
    annulus_tools::load::main()
}
