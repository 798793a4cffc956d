//! The `completion` command: prints a shell completion script.

use clap::Args;
use clap_complete::Shell;

use crate::context::Context;
use crate::error::Result;
use crate::output::print;

/// Arguments of `quorate completion`.
#[derive(Args, Debug)]
pub struct Completion {
    /// Shell to generate the script for
    shell: Shell,
}

impl Completion {
    pub fn run(self, context: &Context) -> Result<()> {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut context.root.clone(), "quorate", &mut script);
        print::bytes(&script)
    }
}
