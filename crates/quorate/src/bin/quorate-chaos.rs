//! Starts the `quorate` beside it as `quorate-chaos`. Packages have a symlink instead, which
//! `cargo install` cannot make.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

fn main() -> ExitCode {
    let error = match env::current_exe() {
        Ok(own) => Command::new(own.with_file_name("quorate"))
            .arg0("quorate-chaos")
            .args(env::args_os().skip(1))
            .exec(),
        Err(error) => error,
    };
    eprintln!("error: cannot run quorate: {error}; install it in the directory of quorate-chaos");
    ExitCode::FAILURE
}
