//! What systemd hears, or whoever else has started this process and wants to know how far it is
//! (`Type=notify`).

use sd_notify::NotifyState;

/// It can be asked. Whether it serves is another matter: a node that is part of no cluster yet
/// waits for an administrator, who waits for it to have started.
pub(super) fn ready() {
    tell(&[NotifyState::Ready]);
}

/// It is about to end.
pub(super) fn stopping() {
    tell(&[NotifyState::Stopping]);
}

/// What `systemctl status` shows.
pub(super) fn status(text: &str) {
    tell(&[NotifyState::Status(text)]);
}

/// Where nobody has asked to be told, this does nothing.
fn tell(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::debug!(%error, "cannot notify the service manager");
    }
}
