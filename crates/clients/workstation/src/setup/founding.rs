//! The workstation's record of an `init` whose cluster has no context yet. Without it, a run that
//! omits that machine would see no cluster, and create a second one.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use quorate_cli::error::{CliError, Result};
use quorate_cli::local::file::write_atomically;
use quorate_client::ClusterFile;
use serde::{Deserialize, Serialize};

use super::machine::Machine;

const EXTENSION: &str = "json";

#[derive(Deserialize, Serialize)]
struct Founder {
    destination: String,
    name: String,
    address: Ipv4Addr,
}

impl Founder {
    /// A hostname alone may be an image's default.
    fn is(&self, machine: &Machine) -> bool {
        self.destination == machine.destination
            || (self.name == machine.name && self.address == machine.advertised)
    }
}

/// One file for each context that is being created.
pub struct Foundings {
    directory: PathBuf,
}

impl Foundings {
    pub fn of_user() -> Self {
        Self { directory: ClusterFile::state_home().join("setup") }
    }

    /// Notes that `init` is about to run on `machine`.
    pub fn begin(&self, context: &str, machine: &Machine) -> Result<()> {
        let Machine { destination, name, advertised: address, .. } = machine.clone();
        fs::create_dir_all(&self.directory).map_err(|error| failed(&self.directory, &error))?;
        let text = serde_json::to_vec(&Founder { destination, name, address })?;
        write_atomically(&self.directory.join(format!("{context}.{EXTENSION}")), &text, 0o600)
    }

    /// Refuses a new cluster of `machines` while an `init` elsewhere may have created one. As with
    /// a saved context, an unused name that is `given` asks for another cluster.
    pub fn check(&self, given: Option<&str>, machines: &[Machine]) -> Result<()> {
        for (path, founder) in self.all() {
            let is_other = given.is_some_and(|name| path.file_stem() != Some(name.as_ref()));
            if is_other || founder.as_ref().is_some_and(|it| machines.iter().any(|one| it.is(one)))
            {
                continue;
            }
            let place = founder.map_or_else(|| "another machine".to_owned(), |it| it.destination);
            return Err(CliError::local(format!(
                "an earlier run began to create the cluster on {place}: also name that machine. \
                 If it is gone for good, delete {}; to create another cluster, pass an unused --name",
                path.display()
            )));
        }
        Ok(())
    }

    /// Forgets the `init` of any of `machines`, once their cluster has a context.
    pub fn end<'a>(&self, machines: impl Iterator<Item = &'a Machine> + Clone) -> Result<()> {
        for (path, founder) in self.all() {
            if founder.is_some_and(|it| machines.clone().any(|one| it.is(one))) {
                fs::remove_file(&path).map_err(|error| failed(&path, &error))?;
            }
        }
        Ok(())
    }

    /// A damaged record names no machine, but still counts.
    fn all(&self) -> Vec<(PathBuf, Option<Founder>)> {
        let paths =
            fs::read_dir(&self.directory).into_iter().flatten().flatten().map(|it| it.path());
        let read = |path: PathBuf| {
            let founder = fs::read(&path).ok().and_then(|text| serde_json::from_slice(&text).ok());
            (path, founder)
        };
        paths.filter(|path| path.extension().is_some_and(|it| it == EXTENSION)).map(read).collect()
    }
}

fn failed(path: &Path, error: &std::io::Error) -> CliError {
    CliError::local(format!("failed to update {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::setup::machine::tests::machine;

    #[test]
    fn no_second_cluster_is_created_without_the_first_machine() {
        let home = tempfile::tempdir().unwrap();
        let foundings = Foundings { directory: home.path().join("setup") };
        let all = [1, 2, 3].map(|n| machine(n, ""));
        foundings.check(None, &all[1..]).unwrap();

        foundings.begin("shop.eu", &all[0]).unwrap();
        for given in [None, Some("shop.eu")] {
            let message = foundings.check(given, &all[1..]).unwrap_err().message();
            assert!(message.contains("on host1: also name that machine"), "{message}");
            foundings.check(given, &all).unwrap();
        }
        foundings.check(Some("staging"), &all[1..]).unwrap();
        let mut aliased = all[0].clone();
        aliased.destination = "root@192.0.2.1".to_owned();
        foundings.check(None, &[aliased]).unwrap();
        assert!(foundings.check(None, &[machine(2, "hostname=m1")]).is_err());

        foundings.end(all[1..].iter()).unwrap();
        assert!(foundings.check(None, &all[1..]).is_err());
        foundings.end(all.iter()).unwrap();
        foundings.check(None, &all[1..]).unwrap();

        fs::write(foundings.directory.join("main.json"), "{").unwrap();
        assert!(foundings.check(None, &all).unwrap_err().message().contains("main.json"));
    }
}
