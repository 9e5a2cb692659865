package naming

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"
)

// Entries parses a registry's entries, each one host:port. It is safe for concurrent use.
type Entries struct {
	// Logger logs each invalid entry once. Of names the registry and the path in it.
	Logger *slog.Logger
	Of     string

	mu      sync.Mutex
	invalid []string // those of the last time
}

// Addresses returns the valid addresses in the entries, sorted and without duplicates.
func (e *Entries) Addresses(entries []string) (addresses []string) {
	var odd []string
	for _, entry := range entries {
		address, err := FromSeata(entry)
		switch {
		case err != nil:
			odd = append(odd, entry)
		case !slices.Contains(addresses, address):
			addresses = append(addresses, address)
		}
	}
	slices.Sort(addresses)
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, entry := range odd {
		if !slices.Contains(e.invalid, entry) {
			e.Logger.Warn("ignoring an entry of the registry that is not the host:port of a coordinator", "registry", e.Of, "entry", fmt.Sprintf("%.100q", entry))
		}
	}
	e.invalid = odd
	return addresses
}
