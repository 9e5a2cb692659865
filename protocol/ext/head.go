// Package ext encodes and decodes Qiao's extensions of Seata's protocol. Both the SDK and the coordinator use it.
//
// Most extensions are entries in a frame's head map, a set of string pairs that Seata ignores. No other package uses
// the keys of the head map directly. Each such extension is a type X, with a method Head that encodes it and a function
// ParseX that decodes it. A field's struct tag names its key. For an example, start with [Begin] in transactions.go.
// Other extensions are stored in a branch's application data (branchdata.go), or travel with the calls between services
// (receipt.go).
//
// Parts of protocol/EXTENSIONS.md are generated from the comments of these types and their fields. Those comments are
// therefore written for the author of a client in any language, and refer to keys instead of Go field names. Run `make
// docs` after you change them.
package ext

import (
	"math"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// Head is the head map of a frame: the key-value pairs that precede the body.
type Head = map[string]string

// IsSecret reports whether the value of a head map key is a credential that must not be displayed.
func IsSecret(key string) bool { return key == protocol.HeadToken }

// putNonEmpty adds alternating keys and values to h, and returns the map. It skips pairs whose value is empty. If h is nil, a
// map is allocated when the first pair is added.
func putNonEmpty(h Head, pairs ...string) Head {
	for i := 0; i < len(pairs); i += 2 {
		key, value := pairs[i], pairs[i+1]
		if value == "" {
			continue
		}
		if h == nil {
			h = Head{}
		}
		h[key] = value
	}
	return h
}

func hasKey(h Head, key string) bool {
	_, ok := h[key]
	return ok
}

// flagText returns "1" for a flag that is set. Otherwise it returns "", so that putNonEmpty omits the key.
func flagText(set bool) string {
	if set {
		return "1"
	}
	return ""
}

// numberText formats n in decimal. If set is false, it returns "", so that putNonEmpty omits the key.
func numberText(n int64, set bool) string {
	if set {
		return strconv.FormatInt(n, 10)
	}
	return ""
}

// parseNumber parses a signed decimal number that fits into the given number of bits. It returns 0 and false for any
// other text.
func parseNumber(text string, bits int) (n int64, ok bool) {
	if text == "" { // strconv would allocate an error
		return 0, false
	}
	n, err := strconv.ParseInt(text, 10, bits)
	if err != nil {
		return 0, false
	}
	return n, true
}

// Millis is an optional duration in milliseconds.
type Millis struct {
	N     int64
	Valid bool
}

// MillisOf converts d to milliseconds, rounding down. It caps the result at the largest 32-bit value, because a peer
// would treat a larger number as a missing key.
func MillisOf(d time.Duration) Millis { return Millis{min(d.Milliseconds(), math.MaxInt32), true} }

func (m Millis) text() string { return numberText(m.N, m.Valid) }

func parseMillis(text string) Millis {
	n, ok := parseNumber(text, 32)
	return Millis{n, ok}
}
