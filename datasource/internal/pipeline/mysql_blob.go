package pipeline

import "encoding/hex"

// minQuoted is the length from which quoting a run of bytes saves more than its delimiters take.
const minQuoted = 32

// blob is an argument for a binary column.
type blob []byte

// appendLiteral writes b so that it means the same in every character set and sql_mode. An undo record is mostly ASCII that
// needs no escaping. Only the rest is in hexadecimal, which doubles its length.
func (b blob) appendLiteral(dst []byte) []byte {
	part, quoted := b.firstPart()
	if len(part) == len(b) {
		return part.appendPart(dst, quoted)
	}
	separator := "CONCAT("
	for len(b) > 0 {
		part, quoted = b.firstPart()
		dst = part.appendPart(append(dst, separator...), quoted)
		b = b[len(part):]
		separator = ","
	}
	return append(dst, ')')
}

// firstPart returns the run at the beginning of b if that is worth quoting, or else what precedes the first such run.
func (b blob) firstPart() (part blob, quoted bool) {
	for start, end := 0, 0; start < len(b); start = end + 1 {
		for end = start; end < len(b) && quotable(b[end]); {
			end++
		}
		switch {
		case end-start < minQuoted:
		case start == 0:
			return b[:end], true
		default:
			return b[:start], false
		}
	}
	return b, false
}

func (b blob) appendPart(dst []byte, quoted bool) []byte {
	if quoted {
		return appendInQuotes(append(dst, "_binary"...), b)
	}
	dst = hex.AppendEncode(append(dst, "x'"...), b)
	return append(dst, '\'')
}

// quotable leaves out the semicolon for the sake of proxies that split texts.
func quotable(c byte) bool { return ' ' <= c && c <= '~' && c != '\'' && c != '\\' && c != ';' }
