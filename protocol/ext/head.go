// Package ext encodes and decodes Qiao's extensions of Seata's protocol. No other package uses the keys of a head map.
//
// Each extension is a type X, with a method Head that encodes it and a function ParseX that decodes it. The tag of a
// field names its key. protocol/EXTENSIONS.md is generated from the comments of these types, so they are written for the
// author of a client in any language.
package ext

import (
	"math"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// Head is the head map of a frame.
type Head = map[string]string

// IsSecret reports whether the value of a key must not be shown.
func IsSecret(key string) bool { return key == protocol.HeadToken }

// put adds pairs of a key and a value to h, which may be nil. It leaves out empty values.
func put(h Head, pairs ...string) Head {
	for ; len(pairs) > 0; pairs = pairs[2:] {
		if pairs[1] == "" {
			continue
		}
		if h == nil {
			h = Head{}
		}
		h[pairs[0]] = pairs[1]
	}
	return h
}

func has(h Head, key string) bool {
	_, ok := h[key]
	return ok
}

func flagText(set bool) string {
	if set {
		return "1"
	}
	return ""
}

func number(n int64, set bool) string {
	if set {
		return strconv.FormatInt(n, 10)
	}
	return ""
}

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

// MillisOf rounds d down, to at most the 32 bits that a peer reads: it would take a larger number for a missing key.
func MillisOf(d time.Duration) Millis { return Millis{min(d.Milliseconds(), math.MaxInt32), true} }

func (m Millis) text() string { return number(m.N, m.Valid) }

func parseMillis(text string) Millis {
	n, ok := parseNumber(text, 32)
	return Millis{n, ok}
}
