package daemon

import (
	"log/slog"

	systemd "github.com/coreos/go-systemd/v22/daemon"
)

// notifySystemd tells systemd how the server is, if that started it as a service of type notify.
func notifySystemd(state string, logger *slog.Logger) {
	if _, err := systemd.SdNotify(false, state); err != nil {
		logger.Warn("systemd cannot be notified of the server's status, and may consider it hung", "state", state, "error", err)
	}
}
