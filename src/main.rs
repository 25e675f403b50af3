//! The `hotspare` command.

fn main() -> std::process::ExitCode {
    hotspare_cli::main(env!("HOTSPARE_BUILD_COMMIT"))
}
