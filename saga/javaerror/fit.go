package javaerror

import (
	"fmt"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/saga/machine"
)

// When Fit shortens a Failure, it keeps at most maxNames names in Also, and at most maxNameBytes bytes of each class
// name.
const maxNames, maxName = 20, 500

// Fit returns a copy of f that Encode writes in at most limit bytes, and that Decode restores unchanged. It replaces
// invalid UTF-8 in the message. If the Failure is too long, it shortens the class names and then the message.
func Fit(f *machine.Failure, limit int) *machine.Failure {
	if f == nil {
		return nil
	}
	own := *f
	own.Message = valid(f.Message)

	// Estimate the size first, so that a short Failure need not be encoded. The constants are upper bounds in bytes:
	// for the header, for a frame's overhead, and for one byte of text in Java's modified UTF-8.
	const head, frame, widest = 1000, 100, 3
	size := head + widest*(len(f.Message)+len(f.Class))
	for _, name := range f.Also {
		size += frame + widest*len(name)
	}
	if size <= limit || len(Encode(&own)) <= limit {
		return &own
	}

	own.Class = clip.Bytes(f.Class, maxName)
	own.Also = nil
	for _, name := range f.Also[:min(len(f.Also), maxNames)] {
		own.Also = append(own.Also, clip.Bytes(name, maxName))
	}
	if over := len(Encode(&own)) - limit; over > 0 {
		note := fmt.Sprintf(" … (%d bytes in all)", len(f.Message))
		room := len(toModifiedUTF8(own.Message)) - over - len(note)
		own.Message = truncateEncoded(own.Message, room) + note
	}
	return &own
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

// valid replaces invalid UTF-8 with U+FFFD, as the log does.
func valid(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	return string([]rune(text))
}
