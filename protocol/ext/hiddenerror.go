package ext

import (
	"net/url"
	"strconv"
	"strings"
)

// maxNoteArgumentChars is the number of characters to which each argument of a note is cut, before it is escaped.
const maxNoteArgumentChars = 100

// HiddenError describes an exception that a handler threw although its reply has a
// success status. This happens, for example, when a Spring exception advice responds
// with status 200. The zero value means that there is no hidden error.
//
// The description travels back to the caller in the reply's header Qiao-Receipt.
// That header starts with the receipt, a list of the work that was done for the
// call, whose first word is the transaction's number. Remarks called notes may
// follow, each after a comma. A hidden error is such a note.
type HiddenError struct {
	// Exception is the name of the exception's class.
	Exception string
	// Call names the call whose handler threw. The throwing service leaves it empty, and its caller fills it in.
	Call string
}

// AppendTo returns the value of Qiao-Receipt that has the encoded receipt, followed by the note for e.
// For example, "42 zz:1" becomes "42 zz:1, 42 threw SoldOutException POST+stock%2Ftake".
func (e HiddenError) AppendTo(receipt string) string {
	if e.Exception == "" {
		return receipt
	}
	transaction, _, _ := strings.Cut(receipt, " ")
	text := receipt + ", " + transaction + " threw " + url.QueryEscape(truncateNoteArgument(e.Exception))
	if e.Call != "" {
		text += " " + url.QueryEscape(truncateNoteArgument(e.Call))
	}
	return text
}

// ParseHiddenError decodes one of the comma-separated values of Qiao-Receipt. It reports whether the value is the note
// of a hidden error in the transaction with the given number. Further arguments are ignored.
func ParseHiddenError(text string, transaction int64) (HiddenError, bool) {
	words := strings.Fields(text)
	if len(words) < 3 || words[1] != "threw" || words[0] != strconv.FormatInt(transaction, 10) {
		return HiddenError{}, false
	}
	e := HiddenError{Exception: parseNoteArgument(words[2])}
	if len(words) > 3 {
		e.Call = parseNoteArgument(words[3])
	}
	return e, true
}

// parseNoteArgument unescapes and truncates an argument of a note. It accepts a wrongly escaped argument as it is,
// because reporting the error matters more than its exact name.
func parseNoteArgument(word string) string {
	if text, err := url.QueryUnescape(word); err == nil {
		word = text
	}
	return truncateNoteArgument(word)
}

func truncateNoteArgument(text string) string {
	characters := 0
	for i := range text {
		if characters == maxNoteArgumentChars {
			return text[:i]
		}
		characters++
	}
	return text
}
