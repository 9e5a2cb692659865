package statelang

import "bytes"

// toStrictJSON replaces comments and trailing commas, which Seata's parser accepts, with spaces. All offsets stay the
// same.
func toStrictJSON(text []byte) []byte {
	text = bytes.Clone(text)
	comma := -1 // the last one, while only space has followed it
	for i := 0; i < len(text); i++ {
		if n := comment(text[i:]); n > 0 {
			for j := i; j < i+n; j++ {
				if text[j] != '\n' {
					text[j] = ' '
				}
			}
			i += n - 1
			continue
		}
		switch text[i] {
		case ' ', '\t', '\r', '\n':
			continue
		case ',':
			comma = i
			continue
		case '}', ']':
			if comma >= 0 {
				text[comma] = ' '
			}
		case '"':
			for i++; i < len(text) && text[i] != '"'; i++ {
				if text[i] == '\\' {
					i++
				}
			}
		}
		comma = -1
	}
	return text
}

// comment is the length of the comment that text begins with, or 0.
func comment(text []byte) int {
	switch {
	case bytes.HasPrefix(text, []byte("//")):
		line, _, _ := bytes.Cut(text, []byte{'\n'})
		return len(line)
	case bytes.HasPrefix(text, []byte("/*")):
		if end := bytes.Index(text[2:], []byte("*/")); end >= 0 {
			return end + 4
		}
		return len(text)
	}
	return 0
}
