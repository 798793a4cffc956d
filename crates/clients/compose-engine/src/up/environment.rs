//! The choice of the salts with which services keep their environment in Secrets.

use quorate_cli::error::Result;
use quorate_client::Object;
use quorate_compose::translate::{
    Application, SALT_ANNOTATION, TranslateOptions, Workload, service_label,
};
use quorate_compose::{Diagnostic, Location};
use quorate_objects::last_applied;
use serde_json::Value;

use crate::deployed::{annotation, is_workload, service_of};

/// The pod template that a service was last deployed with; null if there is none.
fn applied_template(workload: &Workload, existing: &[Object]) -> Value {
    let stored =
        existing.iter().find(|one| is_workload(one) && service_of(one) == Some(&workload.name));
    let text = stored.and_then(|one| annotation(&one.value, last_applied::ANNOTATION));
    let manifest: Value = text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    manifest["spec"]["template"].clone()
}

/// Translates with salts. A service keeps its salt, so that the same values give the same pods from
/// any workstation. One that release 0.3 deployed gets none until its pods are replaced anyway: it is
/// among the `written` and has changed, or is among the `recreated`.
pub fn conceal(
    mut options: TranslateOptions,
    existing: &[Object],
    written: &[String],
    recreated: &[String],
    translate: impl Fn(&TranslateOptions) -> Result<Application>,
) -> Result<Application> {
    let salts: Vec<(&str, &str)> = existing
        .iter()
        .filter(|one| one.kind == "Secret")
        .filter_map(|one| Some((one.name.as_str(), annotation(&one.value, SALT_ANNOTATION)?)))
        .collect();
    let random = uuid::Uuid::new_v4().simple().to_string();
    let default = salts.first().map_or(random.as_str(), |(_, salt)| *salt);
    let mut unsalted = Vec::new();
    for (index, workload) in translate(&options)?.workloads.iter().enumerate() {
        let template = applied_template(workload, existing);
        let text = template.to_string();
        // Two first deploys at once leave a project with two salts.
        let own = salts.iter().find(|(name, _)| text.contains(*name)).map(|(_, salt)| *salt);
        if own.is_some() || template.is_null() || recreated.contains(&workload.service) {
            options.salts.insert(workload.service.clone(), own.unwrap_or(default).to_owned());
        } else if written.contains(&workload.service) {
            unsalted.push((index, template));
        }
    }
    // A service that gets a salt changes those that restart with it.
    loop {
        let (mut application, before) = (translate(&options)?, unsalted.len());
        unsalted.retain(|(index, template)| {
            let workload = &application.workloads[*index];
            let is_unchanged = workload.object["spec"]["template"] == *template;
            if !is_unchanged {
                options.salts.insert(workload.service.clone(), default.to_owned());
            }
            is_unchanged
        });
        if unsalted.len() < before {
            continue;
        }
        for (index, _) in &unsalted {
            options.salts.insert(application.workloads[*index].service.clone(), random.clone());
        }
        let salted = translate(&options)?;
        let exposed = unsalted.iter().map(|(index, _)| &salted.workloads[*index]);
        application.warnings.extend(warning(exposed));
        return Ok(application);
    }
}

/// For a user who may not create Secrets: only the services that have one already keep their salt, so
/// nothing that was concealed is exposed.
pub fn without_new_secrets(options: &TranslateOptions, existing: &[Object]) -> TranslateOptions {
    let mut options = options.clone();
    options.salts.retain(|service, _| {
        let label = service_label(service);
        let mut own = existing.iter().filter(|one| service_of(one) == Some(label.as_str()));
        own.any(|one| annotation(&one.value, SALT_ANNOTATION).is_some())
    });
    options
}

/// Names those of the workloads that have something to conceal.
fn warning<'a>(workloads: impl Iterator<Item = &'a Workload>) -> Option<Diagnostic> {
    let names: Vec<&str> = workloads
        .filter(|one| one.supporting.iter().any(|object| object["kind"] == "Secret"))
        .map(|one| one.service.as_str())
        .collect();
    let message = format!(
        "whoever may view the pods of {} can read their environment and test guesses of their \
         secrets, until these services change",
        names.join(", ")
    );
    let remedy = format!(
        "run `quorate compose up --force-recreate {}`, and change the passwords: old ReplicaSets \
         and releases keep their values",
        names.join(" ")
    );
    (!names.is_empty()).then(|| Diagnostic::warning(&Location::default(), message, remedy))
}

#[cfg(test)]
mod tests {
    use quorate_compose::MemoryFiles;
    use quorate_compose::translate::translate;

    use super::*;
    use crate::testing::{project, stored};

    const FILE: &str = "services:
  db: {image: a, environment: {A: hunter1}}
  web:
    image: a
    environment: {A: hunter2}
    depends_on: {db: {condition: service_started, restart: true}}
  worker: {image: a, environment: {A: hunter3}}";

    fn store(application: &Application) -> Vec<Object> {
        application.objects().map(|one| stored(&last_applied::annotated(one))).collect()
    }

    fn up(yaml: &str, existing: &[Object], recreated: &[String]) -> Application {
        let (project, files) = (project(yaml).0, MemoryFiles::default());
        conceal(TranslateOptions::default(), existing, &project.selected, recreated, |options| {
            Ok(translate(&project, options, &files).unwrap())
        })
        .unwrap()
    }

    fn exposed(application: &Application) -> Vec<&str> {
        let all = application.workloads.iter();
        all.filter(|one| one.object.to_string().contains("hunter")).map(|one| &*one.name).collect()
    }

    #[test]
    fn a_role_without_secrets_exposes_nothing_that_was_concealed() {
        let existing = store(&up("services: {db: {image: a, environment: {A: b}}}", &[], &[]));
        let salts = ["db", "web"].map(|name| (name.to_owned(), "salt".to_owned())).into();
        let options = TranslateOptions { salts, ..TranslateOptions::default() };
        let salts = without_new_secrets(&options, &existing).salts;
        assert_eq!(Vec::from_iter(salts.into_keys()), ["db"]);
    }

    #[test]
    fn a_service_keeps_its_random_salt() {
        let (first, other) = (up(FILE, &[], &[]), up(FILE, &[], &[]));
        assert!(exposed(&first).is_empty() && first.objects().ne(other.objects()));
        let mut existing = store(&other);
        existing.retain(|one| one.kind == "Secret");
        existing.extend(store(&first));
        assert!(up(FILE, &existing, &[]).objects().eq(first.objects()));
    }

    #[test]
    fn a_service_of_release_0_3_changes_only_with_its_pods() {
        let earlier = project(FILE).1;
        let existing = store(&earlier);
        let unchanged = up(FILE, &existing, &[]);
        assert!(unchanged.objects().eq(earlier.objects()));
        let warning = unchanged.warnings.last().unwrap().to_string();
        assert!(warning.contains("--force-recreate db web worker"), "{warning}");

        let file = FILE.replace("hunter1", "hunter4");
        let changed = up(&file, &existing, &[]);
        assert_eq!(exposed(&changed), ["worker"]);
        assert!(up(&file, &store(&changed), &[]).objects().eq(changed.objects()));
        assert_eq!(exposed(&up(FILE, &existing, &["db".to_owned()])), ["worker"]);
    }
}
