// Package display formats text, JSON and durations for the terminal output of the qiao command. Text that comes from
// users or services should pass through [Escape].
package display

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Escape escapes unprintable characters, so that a text from a user or a service cannot control the terminal.
func Escape(text string) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return text
	}
	var b strings.Builder
	for _, r := range text {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			// %+q yields a quoted escape sequence, such as '\x1b'. Drop the quotes.
			b.WriteString(strings.Trim(fmt.Sprintf("%+q", r), "'"))
		}
	}
	return b.String()
}

// JSON writes a value as one line. Unlike encoding/json, it escapes all unprintable characters.
func JSON(out io.Writer, value any) error {
	encoded, err := json.Marshal(value)
	if err != nil {
		return err
	}
	line := make([]byte, 0, len(encoded)+1)
	for _, r := range string(encoded) {
		if unicode.IsPrint(r) {
			line = utf8.AppendRune(line, r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			line = fmt.Appendf(line, `\u%04x`, unit)
		}
	}
	_, err = out.Write(append(line, '\n'))
	return err
}

// OrDash returns the escaped text, or "-" if text is empty, so that no cell of a table is blank.
func OrDash(text string) string {
	if text == "" {
		return "-"
	}
	return Escape(text)
}

// Duration formats d for people to read. The precision decreases as d grows, for example "45s", "3m20s", "5h12m" and
// "3d4h".
func Duration(d time.Duration) string {
	switch {
	case d < 0:
		return "0s"
	case d < time.Minute:
		return d.Truncate(time.Second).String()
	case d < time.Hour:
		return strings.Replace(d.Truncate(time.Second).String(), "m0s", "m", 1)
	case d < 48*time.Hour:
		return strings.Replace(d.Truncate(time.Minute).String(), "m0s", "m", 1)
	}
	return fmt.Sprintf("%dd%dh", d/(24*time.Hour), d%(24*time.Hour)/time.Hour)
}

// Since formats the time that has passed since at.
func Since(at time.Time) string { return Duration(time.Since(at)) }
