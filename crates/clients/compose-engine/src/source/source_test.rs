use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use tempfile::TempDir;

use super::*;
use crate::testing::project;

const WEB: &str = "web: {build: ROOT}";

struct Checkout(TempDir);

impl Checkout {
    fn new(dockerfile: &str) -> Self {
        let checkout = Self(tempfile::tempdir().unwrap());
        checkout.write("Dockerfile", dockerfile);
        checkout
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn read(&self, services: &str) -> Result<Option<Source>, SourceError> {
        let services = services.replace("ROOT", self.0.path().to_str().unwrap());
        let (project, application) = project(&format!("services: {{{services}}}"));
        let all = Recipe::all(&project, &application.workloads);
        all.iter().find(|one| one.service == "web").unwrap().read(&all)
    }

    fn digest(&self, services: &str) -> String {
        self.read(services).unwrap().unwrap().digest
    }

    /// Checks which files' contents count.
    fn check(&self, services: &str, counted: &str, others: &str) {
        for (names, counts) in [(counted, true), (others, false)] {
            for name in names.split_whitespace() {
                self.write(name, "1");
                let before = self.digest(services);
                self.write(name, "2");
                assert_eq!(self.digest(services) != before, counts, "{name}");
            }
        }
    }
}

#[test]
fn two_clones_have_one_digest() {
    let digest = |mode: u32| {
        let checkout = Checkout::new("FROM a\nCOPY . .");
        checkout.write(".git/index", &mode.to_string());
        checkout.write("run", "text");
        fs::set_permissions(checkout.0.path().join("run"), fs::Permissions::from_mode(mode))
            .unwrap();
        checkout.digest(WEB)
    };
    assert_eq!(digest(0o644), digest(0o664));
    assert_ne!(digest(0o644), digest(0o755));
}

#[test]
fn only_what_the_dockerfile_reads_counts() {
    let checkout = Checkout::new(
        "FROM a\ncopy --chown=1 ./src/ \\\n# note\n  package*.json app\nADD [\"a b\", \"/c\", \"/\"]\n\
         COPY --from=stage out /\nCOPY conf/${MODE}.ini /\n\
         RUN --mount=type=cache,target=/x --mount=source=lock,target=/y true",
    );
    let others = "compose.yaml app out src2 lib/package.json";
    checkout.check(WEB, "src/a/b package-lock.json c conf/x lock", others);
    for all in ["FROM a\nRUN --mount=target=. make", "FROM a\nCOPY $DIR /", "FROM a:onbuild"] {
        Checkout::new(all).check(WEB, "any/file", "");
    }
}

#[test]
fn ignored_files_do_not_count() {
    let checkout = Checkout::new("FROM a\nCOPY . .");
    checkout.write(".dockerignore", "#x\n\n.\n*.md\n!README.md\n/data/\n!data/a/seed\n**/*.py[co]");
    checkout.check(WEB, "#x README.md doc/a.md data/a/seed a.py", "a.md data/a/b a.pyc x/y/a.pyo");
    checkout.write("Dockerfile.dockerignore", "*\n!src");
    checkout.check(WEB, "src/a.pyc", "a.py");
}

#[test]
fn a_named_link_is_followed() {
    let checkout = Checkout::new("FROM a\nCOPY current/app /");
    symlink("v2", checkout.0.path().join("current")).unwrap();
    checkout.check(WEB, "v2/app", "");
}

#[test]
fn settings_count_if_they_change_the_image() {
    let checkout = Checkout::new("FROM a");
    let with =
        |setting: &str| checkout.digest(&format!("web: {{build: {{context: ROOT, {setting}}}}}"));
    for setting in ["target: dev", "args: [A=1]", "platforms: [linux/arm64]"] {
        assert_ne!(with(setting), checkout.digest(WEB), "{setting}");
    }
    assert_eq!(with("cache_from: [b]"), checkout.digest(WEB));
}

#[test]
fn named_contexts_and_the_projects_base_images_count() {
    let checkout = Checkout::new("FROM base:latest\nCOPY --from=lib used /");
    checkout.write("base/Dockerfile", "FROM app-web\nCOPY file /");
    let services = "web: {build: {context: ROOT, additional_contexts: {lib: ROOT/lib}}}, \
                    base: {image: base, build: ROOT/base}";
    checkout.check(services, "lib/used base/file", "lib/other used");
    assert_eq!(checkout.read(services).unwrap().unwrap().bases.len(), 1);
}

#[test]
fn a_missing_or_invalid_source_has_no_digest() {
    let checkout = Checkout::new("FROM a");
    assert!(checkout.read("web: {build: ROOT/absent}").unwrap().is_none());
    checkout.write(".dockerignore", "[a");
    assert!(matches!(checkout.read(WEB), Err(SourceError::Pattern(_))));
}
