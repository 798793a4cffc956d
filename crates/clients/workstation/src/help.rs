//! The top-level `--help` of both binaries, which groups the commands by task.

use clap::Command;

/// Headings, and the names of their commands in order. Each visible command is in exactly one group.
pub const GROUPS: [(&str, &str); 10] = [
    ("Cluster setup commands", "setup up down init join leave set-address token addon"),
    ("Deploy commands", "compose image apply create run set rollout scale autoscale"),
    ("Object commands", "get describe label annotate wait delete"),
    ("Monitoring commands", "status whatif top events notify"),
    ("Troubleshooting commands", "doctor why logs exec attach cp port-forward proxy chaos"),
    ("Backup and recovery commands", "volume backup snapshot restore recover"),
    (
        "Cluster maintenance commands",
        "upgrade reboot members cordon drain uncordon shutdown compact",
    ),
    ("Security commands", "user ca encryption network acme"),
    ("Client commands", "login context kubeconfig completion version"),
    ("Manual installation commands", "certificates master agent endpoint purge"),
];

/// Replaces the root's list of commands by the groups. For [`Command::defer`], because clap has only
/// one heading for all subcommands.
#[must_use]
pub fn group_commands(root: Command) -> Command {
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in GROUPS {
        let entries = names.split(' ').filter_map(|name| {
            Some(Command::new(name).about(root.find_subcommand(name)?.get_about()?.clone()))
        });
        let mut group = Command::new(heading)
            .subcommands(entries)
            .subcommand_help_heading(heading)
            .disable_help_flag(true)
            .disable_help_subcommand(true)
            .max_term_width(100)
            .help_template("{all-args}");
        if group.has_subcommands() {
            template += &format!("{}\n", group.render_help().ansi());
        }
    }
    let style = *root.get_styles().get_header();
    template += &format!("{style}Options:{style:#}\n{{options}}\n\n");
    root.help_template(template + "`quorate help COMMAND` describes a command and its flags.")
}
