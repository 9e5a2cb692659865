package pipeline

import "encoding/hex"

// minQuoted is the minimum length of a run of bytes that is written in quotes. For shorter runs, the extra delimiters
// cost more than hex encoding does.
const minQuoted = 32

// blob is an argument for a binary column.
type blob []byte

// appendLiteral appends an SQL expression for b that means the same in every character set and sql_mode.
//
// Hex encoding would do that, but it doubles the length. The typical blob is an undo record, which is mostly ASCII that
// needs no escaping. So long runs of safe bytes are quoted, only the rest is hex-encoded, and CONCAT joins the parts.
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

// firstPart returns the first part of b to encode. If b starts with a run that is worth quoting, it returns that run
// and true. Otherwise it returns the bytes before the first such run, and false.
func (b blob) firstPart() (part blob, quoted bool) {
	for start := 0; start < len(b); {
		end := start
		for end < len(b) && quotable(b[end]) {
			end++
		}
		if end-start >= minQuoted {
			if start == 0 {
				return b[:end], true
			}
			return b[:start], false
		}
		start = end + 1 // Skip the short run, and the unquotable byte that ended it.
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

// quotable reports whether c can appear in quotes without escaping. It excludes the semicolon, because some proxies
// split texts at semicolons.
func quotable(c byte) bool { return ' ' <= c && c <= '~' && c != '\'' && c != '\\' && c != ';' }
