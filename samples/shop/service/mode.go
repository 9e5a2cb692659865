package service

import "fmt"

// Mode is a transaction mode. It decides how a service's change to its database is committed or undone.
type Mode string

// The modes of this shop.
const (
	// AT runs plain SQL. Qiao saves the changed rows in an undo record, and restores them on a rollback.
	AT Mode = "at"
	// XA runs plain SQL. The database keeps the change prepared until the global transaction is decided.
	XA Mode = "xa"
	// TCC (try, confirm, cancel) has the service make a reservation first, and confirm or cancel it later.
	TCC Mode = "tcc"
	// Saga has the service commit its change at once, and undo it with a second call if the order fails.
	Saga Mode = "saga"
)

// Modes lists all modes.
var Modes = []Mode{AT, XA, TCC, Saga}

// ParseMode returns the mode with the given name, such as "tcc".
func ParseMode(name string) (Mode, error) {
	for _, m := range Modes {
		if string(m) == name {
			return m, nil
		}
	}
	return "", fmt.Errorf("no mode %q: want one of %v", name, Modes)
}
