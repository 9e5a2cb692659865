package javaerror

import (
	"fmt"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/saga/machine"
)

// When Fit shortens a Failure, it keeps at most maxNames names in Also, the list of
// the error's further class names. It also keeps at most maxNameBytes bytes of each
// class name.
const maxNames, maxNameBytes = 20, 500

// Fit returns a copy of f that Encode writes in at most limit bytes, and that Decode restores unchanged. It replaces
// invalid UTF-8 in the message. If the Failure is too long, it shortens the class names and then the message.
func Fit(f *machine.Failure, limit int) *machine.Failure {
	if f == nil {
		return nil
	}
	fitted := *f
	fitted.Message = toValidUTF8(f.Message)

	// Estimate the size first, so that a short Failure need not be encoded. The constants are upper bounds in bytes:
	// for the header, for a frame's overhead, and for one byte of text in Java's modified UTF-8.
	const headerBytes, frameBytes, maxExpansion = 1000, 100, 3
	sizeBound := headerBytes + maxExpansion*(len(f.Message)+len(f.Class))
	for _, name := range f.Also {
		sizeBound += frameBytes + maxExpansion*len(name)
	}
	if sizeBound <= limit || len(Encode(&fitted)) <= limit {
		return &fitted
	}

	fitted.Class = clip.Bytes(f.Class, maxNameBytes)
	fitted.Also = nil
	for _, name := range f.Also[:min(len(f.Also), maxNames)] {
		fitted.Also = append(fitted.Also, clip.Bytes(name, maxNameBytes))
	}
	if excess := len(Encode(&fitted)) - limit; excess > 0 {
		note := fmt.Sprintf(" … (%d bytes in all)", len(f.Message))
		room := len(toModifiedUTF8(fitted.Message)) - excess - len(note)
		fitted.Message = truncateEncoded(fitted.Message, room) + note
	}
	return &fitted
}

// truncateEncoded returns the longest prefix of text that takes at most n bytes in Java's modified UTF-8, in which some
// characters are longer than in Go.
func truncateEncoded(text string, n int) string {
	for at, r := range text {
		n -= len(toModifiedUTF8(text[at : at+utf8.RuneLen(r)]))
		if n < 0 {
			return text[:at]
		}
	}
	return text
}

// toValidUTF8 replaces each invalid byte with U+FFFD, as writing the text to the
// saga log does.
func toValidUTF8(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	return string([]rune(text))
}
