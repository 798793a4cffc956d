//! Entry point of the client-only binary, which is installed as `quorate`.

fn main() -> std::process::ExitCode {
    quorate_workstation::client_only::run()
}
