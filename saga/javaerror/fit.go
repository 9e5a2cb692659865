package javaerror

import (
	"fmt"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/saga/machine"
)

// Limits of the names that a shortened error goes by.
const maxNames, maxName = 20, 500

// Fit returns f as Decode would give it back, if need be with shorter texts, so that
// Encode writes limit bytes at most.
func Fit(f *machine.Failure, limit int) *machine.Failure {
	if f == nil {
		return nil
	}
	own := *f
	own.Message = valid(f.Message)
	const head, frame, widest = 1000, 100, 3 // bytes at most: of a byte in Java's UTF-8, too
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
		own.Message = truncateEncoded(own.Message, len(toModifiedUTF8(own.Message))-over-len(note)) + note
	}
	return &own
}

// truncateEncoded returns as much of the beginning of a text as Java's form of UTF-8 writes
// with n bytes: some characters need more there.
func truncateEncoded(text string, n int) string {
	for at, r := range text {
		if n -= len(toModifiedUTF8(text[at : at+utf8.RuneLen(r)])); n < 0 {
			return text[:at]
		}
	}
	return text
}

// valid replaces what is no UTF-8, as the log does.
func valid(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	return string([]rune(text))
}
