package statelang

import "bytes"

// toStrictJSON returns a copy of text in which comments and trailing commas are replaced with spaces. Seata's parser
// accepts both, but encoding/json does not. All byte offsets stay the same, so problems are reported at the right
// position.
func toStrictJSON(text []byte) []byte {
	text = bytes.Clone(text)
	comma := -1 // offset of the last comma, as long as only white space has followed it
	for i := 0; i < len(text); i++ {
		if n := commentLength(text[i:]); n > 0 {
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
		case '"': // Skip the string, so that its content is not taken for a comment or a comma.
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

// commentLength returns the length of the comment at the start of text, or 0 if there is none.
func commentLength(text []byte) int {
	switch {
	case bytes.HasPrefix(text, []byte("//")):
		line, _, _ := bytes.Cut(text, []byte{'\n'})
		return len(line)
	case bytes.HasPrefix(text, []byte("/*")):
		if end := bytes.Index(text[2:], []byte("*/")); end >= 0 {
			return len("/*") + end + len("*/")
		}
		return len(text)
	}
	return 0
}
