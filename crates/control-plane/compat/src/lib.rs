// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod cluster;
pub mod format;
mod volumes;

use quorate_controllers::CompatHooks;

pub use self::volumes::reset_record_copy;

/// What the controller manager runs for the sake of earlier releases.
pub const HOOKS: CompatHooks = CompatHooks {
    migrate: |context| {
        Box::pin(async move {
            cluster::migrate(context).await?;
            context.caught_up().await?;
            volumes::migrate(context).await
        })
    },
    adapters: |context| [cluster::adapters(context), volumes::adapters(context)].concat(),
    confirm_switch: |context, claim| Box::pin(volumes::confirm_switch(context, claim)),
};
