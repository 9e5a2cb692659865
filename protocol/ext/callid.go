package ext

import (
	"strings"
	"time"
)

// This file defines how the attempts of one call commit at most once. A consumer gives each call a CallID, which its
// retries share. The provider turns that into the CallKey of a begin, and the coordinator gives each key to one
// transaction. EXTENSIONS.md has the rules, under "Repeated calls".

// CallID is the value of the request header Qiao-Call-Id.
type CallID struct {
	// ID is random, and the same in all attempts of one call.
	ID string
	// Address holds the parameters that name the called method and the sender, such as ";to=orders%2Fplace;via=shop". A
	// service that finds another Address than its own ignores the CallID, because it was forwarded.
	Address string
	// Repeat is true if an earlier attempt may have reached its handler.
	Repeat bool
}

const (
	repeatParameter = ";repeat=1"
	maxCallID       = 64
)

// String encodes c.
func (c CallID) String() string {
	if c.Repeat {
		return c.ID + c.Address + repeatParameter
	}
	return c.ID + c.Address
}

// ParseCallID decodes text, and reports whether it has an ID of 1 to 64 bytes. It ignores unknown parameters.
func ParseCallID(text string) (c CallID, ok bool) {
	id, parameters, _ := strings.Cut(text, ";")
	c.ID = id
	for parameter := range strings.SplitSeq(parameters, ";") {
		switch name, _, _ := strings.Cut(parameter, "="); name {
		case "to", "via":
			c.Address += ";" + parameter
		case "repeat":
			c.Repeat = true
		}
	}
	return c, id != "" && len(id) <= maxCallID
}

// MaxKeep limits Begin.Keep.
const MaxKeep = 24 * time.Hour
