package config

import (
	"fmt"
	"time"
)

// History holds the retention settings for the history of finished transactions.
type History struct {
	Enabled bool
	// Keep is how long committed transactions are kept. KeepFailed applies to all other transactions.
	Keep, KeepFailed time.Duration
	// MaxMiB limits the size of the history. Zero selects a default that depends on the store.
	MaxMiB int
}

// maxHistoryMiB is the upper limit of MaxMiB. It keeps the list of all history blocks small enough to be read at once.
const maxHistoryMiB = 4096

func defaultHistory() History {
	return History{Enabled: true, Keep: 7 * 24 * time.Hour, KeepFailed: 30 * 24 * time.Hour}
}

func (h *History) settings() []Setting {
	return []Setting{
		{"history.enabled", "keep finished transactions for qiao tx history and the console (docs/operating.md)", asBool(&h.Enabled), nil},
		{"history.keep", "how long the history keeps committed transactions", asDuration(&h.Keep), nil},
		{"history.keep-failed", "how long the history keeps transactions that did not commit; history.keep applies if that is longer", asDuration(&h.KeepFailed), nil},
		{"history.max-mib", "size of the history, in MiB, at which its oldest part is deleted; 0 means 256, or 32 in Redis", asInt(&h.MaxMiB), nil},
	}
}

func (h *History) validate() error {
	switch {
	case h.MaxMiB < 0 || h.MaxMiB > maxHistoryMiB:
		return fmt.Errorf("history.max-mib %d: want 0 to %d; qiao tx export keeps more", h.MaxMiB, maxHistoryMiB)
	case h.Enabled && min(h.Keep, h.KeepFailed) < time.Second:
		return fmt.Errorf("history.keep %v, history.keep-failed %v: want at least 1s, such as 168h, or set history.enabled to false",
			h.Keep, h.KeepFailed)
	}
	return nil
}
