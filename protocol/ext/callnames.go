package ext

import (
	"net/url"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/internal/clip"
)

// CallNames lists the names of the calls that a transaction's initiator has made, in
// order. The names are query-escaped and separated by spaces, as in
// "POST+stock%2Ftake POST+pay". The list is sent with the commit request, so that
// the coordinator can name the call that caused an orphan branch. An orphan is a
// branch that the initiator does not know about, such as the work of a call that
// timed out.
type CallNames string

// The size limits of one name and of the whole list, in bytes.
const (
	maxCallNameBytes  = 120
	maxCallNamesBytes = 4000
)

// ShortCallName truncates a call's name to the length that CallNames allows.
func ShortCallName(name string) string { return clip.Ellipsis(name, maxCallNameBytes) }

// NameCalls encodes names as CallNames. It drops the last names if the list would exceed its size limit.
func NameCalls(names []string) CallNames {
	var text []byte
	for _, name := range names {
		word := url.QueryEscape(ShortCallName(name))
		if len(text)+len(word) >= maxCallNamesBytes {
			break
		}
		text = append(text, word...)
		text = append(text, ' ')
	}
	return CallNames(strings.TrimRight(string(text), " "))
}

// CallNumber returns the first element of a call path. A call path is a call's
// position in the tree of calls between services, written as numbers in base 36,
// each followed by a dot. Its first element is the number of the initiator's call,
// counted from 1. For example, CallNumber returns 2 for "2.1.". It returns 0 if the
// path does not start with a number.
func CallNumber(path string) uint64 {
	first, _, _ := strings.Cut(path, ".")
	number, _ := strconv.ParseUint(first, 36, 64)
	return number
}

// Of returns the name of the initiator's call at the start of path, or "" if the name is unknown.
func (n CallNames) Of(path string) string {
	number := CallNumber(path)
	words := strings.Split(string(n), " ")
	if number == 0 || number > uint64(len(words)) {
		return ""
	}
	name, _ := url.QueryUnescape(words[number-1])
	return ShortCallName(strings.ToValidUTF8(name, ""))
}
