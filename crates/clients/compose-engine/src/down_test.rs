use quorate_objects::own::operation::Phase;
use serde_json::json;

use super::*;
use crate::testing::{deployed, of_web, project, release, uids};

const FILE: &str = "
services:
  web: {image: a, depends_on: [my_db], volumes: ['files:/files']}
  my_db: {image: a, volumes: ['data:/data']}
volumes: {data: {}, files: {}}
";

fn names<'a>(workloads: &[&'a Object]) -> Vec<&'a str> {
    workloads.iter().copied().map(service_name).collect()
}

fn deletes(plan: &Plan<'_>, kind: &str) -> usize {
    plan.deleted().filter(|object| object.kind == kind).count()
}

#[test]
fn everything_but_volumes_goes_dependents_first() {
    let objects = deployed(FILE);
    for project in [Some(&project(FILE).0), None] {
        let plan = Down::default().plan(project, &objects, &[]);
        let order: Vec<_> = plan.waves.iter().map(|wave| names(wave)).collect();
        assert_eq!(order, [["web"], ["my_db"]]);
        assert_eq!((deletes(&plan, VOLUME), plan.kept_volumes.len()), (0, 2));
        assert_eq!(plan.deleted().count(), objects.len() - 2);
    }
}

#[test]
fn a_name_is_enough_to_delete_everything() {
    let objects = deployed(FILE);
    let plan = Down { volumes: true, ..Down::default() }.plan(None, &objects, &[]);
    assert_eq!(plan.deleted().count(), objects.len());
}

#[test]
fn one_service_takes_only_its_own_along() {
    let objects = deployed(FILE);
    let down = Down { services: vec!["web".into()], volumes: true, ..Down::default() };
    let plan = down.plan(None, &objects, &[]);
    assert_eq!(uids(&plan.waves.concat()), ["Deployment/web"]);
    assert!(plan.supporting.iter().all(|object| service_of(object) == Some("web")));
    assert!(plan.volumes.len() == 1 && plan.volumes[0].name.contains("files"), "{plan:?}");
}

#[test]
fn an_orphan_keeps_its_volume_and_what_is_shared() {
    let objects = deployed(FILE);
    let (smaller, _) = project("services: {web: {image: a}}");
    let plan = Down { volumes: true, ..Down::default() }.plan(Some(&smaller), &objects, &[]);
    assert_eq!(names(&plan.kept_workloads), ["my_db"]);
    assert!(plan.supporting.iter().all(|object| service_of(object) == Some("web")));
    assert!(plan.volumes.is_empty(), "{plan:?}");

    let down = Down { remove_orphans: true, ..Down::default() };
    assert_eq!(deletes(&down.plan(Some(&smaller), &objects, &[]), "Deployment"), 2);
}

#[test]
fn a_service_of_an_inactive_profile_is_not_an_orphan() {
    let objects = deployed("services: {web: {image: a}, debug: {image: a}}");
    let (project, _) = project("services: {web: {image: a}, debug: {image: a, profiles: [x]}}");
    let plan = Down { remove_orphans: true, ..Down::default() }.plan(Some(&project), &objects, &[]);
    assert_eq!(uids(&plan.kept_workloads), ["Deployment/debug"]);
}

fn kept(plan: &Plan<'_>) -> Vec<String> {
    plan.kept_volumes.iter().map(|(volume, why)| format!("{} {why:?}", volume.name)).collect()
}

#[test]
fn only_the_volumes_of_enabled_services_are_deleted() {
    let objects = deployed(
        "services: {web: {image: a, volumes: ['a:/a', 'b:/b', 'c:/c', 'd:/d']}}
volumes: {a: {}, b: {}, c: {}, d: {}}",
    );
    let changed = "
services:
  web: {image: a, volumes: ['a:/a', 'b:/b']}
  debug: {image: a, profiles: [x], volumes: ['c:/c']}
volumes: {a: {}, b: {external: true, name: app-b}, c: {}}";
    let (project, _) = project(changed);
    let down = Down { volumes: true, ..Down::default() };
    let plan = down.plan(Some(&project), &objects, &[]);
    assert_eq!(kept(&plan), ["app-b External", "app-c InactiveProfile", "app-d Orphan"]);
    assert_eq!(uids(&plan.volumes), ["PersistentVolumeClaim/app-a"]);

    let plan = Down { remove_orphans: true, ..down }.plan(Some(&project), &objects, &[]);
    assert_eq!(kept(&plan), ["app-b External", "app-c InactiveProfile"]);
}

#[test]
fn one_service_leaves_a_volume_that_it_lists_without_mounting_it() {
    let mut objects = deployed(
        "services:
  web: {image: a, volumes: ['a:/a']}
  db: {image: a, volumes: ['a:/a', 'b:/b']}
volumes: {a: {}, b: {}}",
    );
    objects.retain(|object| service_of(object) != Some("db"));
    let down = Down { services: vec!["web".into()], volumes: true, ..Down::default() };
    assert_eq!(uids(&down.plan(None, &objects, &[]).volumes), ["PersistentVolumeClaim/app-a"]);
}

#[test]
fn only_pods_that_stay_keep_a_volume() {
    let objects = deployed(FILE);
    let pod = |name, owner, claim| {
        let spec =
            json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]});
        let metadata = json!({"labels": {PROJECT_LABEL: "app"}});
        of_web("Pod", name, owner, json!({"metadata": metadata, "spec": spec}))
    };
    let pods = [pod("web-1", Some("owner"), "app-files"), pod("backup", None, "app-data")];
    let plan = Down { volumes: true, ..Down::default() }.plan(None, &objects, &pods);
    assert_eq!(kept(&plan), [r#"app-data InUse("pod backup")"#]);
}

#[test]
fn a_release_keeps_its_files_until_the_whole_project_goes() {
    let file = "services: {web: {image: a, configs: [site]}}\nconfigs: {site: {content: one}}";
    let objects = deployed(file);
    for (services, deleted) in [(vec!["web".to_owned()], 0), (Vec::new(), 1)] {
        let down = Down { services, ..Down::default() };
        let mut plan = down.plan(None, &objects, &[]);
        let history = History::new(vec![release(1, Phase::Succeeded, file)]);
        down.plan_history(&mut plan, history, &objects);
        assert_eq!(plan.deleted().filter(|one| one.kind == "ConfigMap").count(), deleted);
        assert_eq!(plan.history.releases.len(), deleted);
    }
}
