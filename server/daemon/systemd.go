package daemon

import (
	"log/slog"

	systemd "github.com/coreos/go-systemd/v22/daemon"
)

// notifySystemd reports the server's state to systemd. It does nothing unless the server runs as a service with
// Type=notify.
func notifySystemd(state string, logger *slog.Logger) {
	if _, err := systemd.SdNotify(false /* unsetEnvironment */, state); err != nil {
		logger.Warn("systemd cannot be notified of the server's status, and may consider it hung", "state", state, "error", err)
	}
}
