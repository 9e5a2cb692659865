package pipeline

import (
	"encoding/hex"
	"strings"
)

// minQuoted is the length from which quoting a run of bytes saves more than its delimiters take.
const minQuoted = 32

// blob is an argument for a binary column.
type blob []byte

// literal writes b so that it means the same in every character set and sql_mode. An undo record is mostly ASCII that
// needs no escaping. Only the rest is in hexadecimal, which doubles its length.
func (b blob) literal() string {
	var parts []string
	written := 0
	hexUpTo := func(end int) { parts = append(parts, "x'"+hex.EncodeToString(b[written:end])+"'") }
	for start, end := 0, 0; start < len(b); start = end + 1 {
		for end = start; end < len(b) && quotable(b[end]); {
			end++
		}
		if end-start >= minQuoted {
			if written < start {
				hexUpTo(start)
			}
			parts, written = append(parts, "_binary'"+string(b[start:end])+"'"), end
		}
	}
	if written < len(b) || len(b) == 0 {
		hexUpTo(len(b))
	}
	if len(parts) == 1 {
		return parts[0]
	}
	return "CONCAT(" + strings.Join(parts, ",") + ")"
}

// quotable leaves out the semicolon for the sake of proxies that split texts.
func quotable(c byte) bool { return ' ' <= c && c <= '~' && c != '\'' && c != '\\' && c != ';' }
