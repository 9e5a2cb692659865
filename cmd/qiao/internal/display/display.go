// Package display formats texts and durations for a terminal.
package display

import (
	"fmt"
	"strings"
	"time"
	"unicode"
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
			b.WriteString(strings.Trim(fmt.Sprintf("%+q", r), "'"))
		}
	}
	return b.String()
}

// OrDash keeps a column of a table from being empty.
func OrDash(text string) string {
	if text == "" {
		return "-"
	}
	return Escape(text)
}

// Duration formats d with as much precision as people need.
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
