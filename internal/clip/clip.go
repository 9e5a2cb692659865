// Package clip shortens text without splitting a character.
package clip

import (
	"strings"
	"unicode/utf8"
)

// Prefix returns the longest prefix of at most n bytes that ends between characters. Invalid UTF-8 is kept.
func Prefix(text string, n int) string {
	if len(text) <= n {
		return text
	}
	for n > 0 && !utf8.RuneStart(text[n]) {
		n--
	}
	return text[:max(n, 0)]
}

// Bytes returns text unchanged if it has at most n bytes. Otherwise it returns the first n bytes, with any invalid
// UTF-8 removed.
func Bytes(text string, n int) string {
	if len(text) <= n {
		return text
	}
	return strings.ToValidUTF8(text[:n], "")
}

// Ellipsis is like Bytes, but a shortened text ends with "…", which counts towards n.
func Ellipsis(text string, n int) string {
	if len(text) <= n {
		return text
	}
	return Bytes(text, n-len("…")) + "…"
}

// EllipsisRunes is like Ellipsis, but counts characters.
func EllipsisRunes(text string, n int) string {
	if utf8.RuneCountInString(text) <= n {
		return text
	}
	return string([]rune(text)[:n-1]) + "…"
}
