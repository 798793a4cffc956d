use super::testing::Fixture;

const PROFILES: &str = "services:
  web: {image: x, depends_on: {db: {}, debug: {required: false}}}
  db: {image: x}
  debug: {image: x, profiles: [tools], env_file: absent.env, runtime: other}
  admin: {image: x, profiles: [ops], links: [web]}";

#[test]
fn services_of_inactive_profiles_are_checked_for_syntax_only() {
    let project = Fixture::new(PROFILES).project();
    assert_eq!(project.selected, ["db", "web"]);
    assert_eq!(project.disabled_services.keys().collect::<Vec<_>>(), ["admin", "debug"]);
    assert_eq!(project.services["web"].depends_on.keys().collect::<Vec<_>>(), ["db"]);
    let all = Fixture::new(PROFILES).options(|options| options.profiles = vec!["*".into()]);
    assert_eq!(all.errors().len(), 2);
    Fixture::web("profiles: [off], prots: []").fails_with("did you mean `ports`?");
}

#[test]
fn naming_a_service_selects_it_and_its_dependencies() {
    let naming = |name: &str| Fixture::new(PROFILES).options(|o| o.services = vec![name.into()]);
    assert_eq!(naming("admin").project().selected, ["db", "web", "admin"]);
    assert_eq!(naming("db").project().selected, ["db"]);
    naming("wbe").fails_with("there is no service \"wbe\"");
}

#[test]
fn undefined_references_are_errors() {
    for (keys, expected) in [
        ("depends_on: [db]", "depends_on[0]: the service \"db\" is not defined"),
        ("links: ['db:sql']", "links[0]: the service \"db\" is not defined"),
        ("network_mode: 'service:vpn'", "network_mode: the service \"vpn\" is not defined"),
        ("networks: [back]", "networks[0]: the network \"back\" is not defined"),
        ("volumes: ['data:/data']", "or start a path with `./`"),
        ("configs: [c]", "the config \"c\" is not defined"),
        ("build: {secrets: [s]}", "the secret \"s\" is not defined"),
    ] {
        Fixture::web(keys).fails_with(expected);
    }
}

#[test]
fn impossible_dependencies_are_errors() {
    let with_db = |web: &str, db: &str| {
        Fixture::new(&format!("services: {{web: {{image: x, {web}}}, db: {{image: x, {db}}}}}"))
    };
    with_db("depends_on: [db]", "links: [web]").fails_with("each other: db -> web -> db");
    with_db("depends_on: [db]", "profiles: [data]").fails_with("pass --profile \"data\"");
    with_db("depends_on: {db: {condition: service_healthy}}", "healthcheck: {disable: true}")
        .fails_with("the health check of \"db\" is disabled");
    with_db("container_name: one", "container_name: one").fails_with("the same container name");
    with_db("volumes_from: [db]", "volumes: [/data]").fails_with("cannot be shared");
}

#[test]
fn volumes_from_copies_mounts_through_a_chain() {
    let web = Fixture::new(
        "volumes: {data: }
services:
  web: {image: x, volumes_from: ['middle:ro'], volumes: ['./own:/b']}
  middle: {image: x, volumes_from: [store], tmpfs: /tmp}
  store: {image: x, volumes: ['data:/a', 'data:/b']}",
    )
    .service();
    let mounts: Vec<_> = web.volumes.iter().map(|m| (m.target.as_str(), m.read_only)).collect();
    assert_eq!(mounts, [("/b", false), ("/a", true)]);
    assert!(web.depends_on.contains_key("middle"));
}

#[test]
fn an_unknown_profile_is_a_warning() {
    let with = |profile: &str| {
        Fixture::new("services: {web: {image: x}, debug: {image: x, profiles: [tools]}}")
            .options(|options| options.profiles = vec![profile.into()])
    };
    with("tols").warns_with("--profile: no service has the profile");
    with("tols").warns_with("tools");
    assert!(with("tools").project().warnings.is_empty() && with("*").project().warnings.is_empty());
}
