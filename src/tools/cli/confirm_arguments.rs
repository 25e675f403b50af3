//! The flags of the commands that write a state.

#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct ConfirmArgs {
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Only show what would happen.
    #[arg(long)]
    pub(crate) dry_run: bool,
}
