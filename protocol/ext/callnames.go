package ext

import (
	"net/url"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/internal/clip"
)

// CallNames has the names of the initiator's calls in their order, query-escaped and separated by spaces.
type CallNames string

// Limits of CallNames, in bytes.
const (
	maxCallName  = 120
	maxCallNames = 4000
)

// ShortCallName returns a name as CallNames has it.
func ShortCallName(name string) string { return clip.Ellipsis(name, maxCallName) }

// NameCalls encodes as many names as there is room for.
func NameCalls(names []string) CallNames {
	var text []byte
	for _, name := range names {
		word := url.QueryEscape(ShortCallName(name))
		if len(text)+len(word) >= maxCallNames {
			break
		}
		text = append(append(text, word...), ' ')
	}
	return CallNames(strings.TrimRight(string(text), " "))
}

// CallNumber returns the number of the initiator's call with which a path begins, counted from 1, or 0.
func CallNumber(path string) uint64 {
	first, _, _ := strings.Cut(path, ".")
	number, _ := strconv.ParseUint(first, 36, 64)
	return number
}

// Of returns the name of the initiator's call with which a path begins, or "".
func (n CallNames) Of(path string) string {
	number := CallNumber(path)
	words := strings.Split(string(n), " ")
	if number == 0 || number > uint64(len(words)) {
		return ""
	}
	name, _ := url.QueryUnescape(words[number-1])
	return ShortCallName(strings.ToValidUTF8(name, ""))
}
