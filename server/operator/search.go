package operator

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// minNameColumnWidth is the smallest width of the column global_table.transaction_name in Seata's SQL scripts.
const minNameColumnWidth = 64

// MatchesName reports whether a search text matches a transaction's name, ignoring case. It matches if it is a
// substring of the name.
//
// It also matches if it is the full form of a name that an SQL store has truncated. Long names are common, because Java
// clients name transactions by their method signatures.
func MatchesName(name, search string) bool {
	name = strings.ToLower(name)
	search = strings.ToLower(search)
	if strings.Contains(name, search) {
		return true
	}
	mayBeTruncated := utf8.RuneCountInString(name) >= minNameColumnWidth
	return mayBeTruncated && strings.HasPrefix(search, name)
}

// MatchesKey reports whether a search text is a business key or a suffix of that key. The suffix must not begin in the
// middle of a number or word, so "4711" matches "order-4711" but not "order-14711".
func MatchesKey(key, search string) bool {
	prefix, found := strings.CutSuffix(key, search)
	last, _ := utf8.DecodeLastRuneInString(prefix)
	first, _ := utf8.DecodeRuneInString(search)
	splitsNumber := unicode.IsDigit(last) && unicode.IsDigit(first)
	splitsWord := unicode.IsLetter(last) && unicode.IsLetter(first)
	return found && !splitsNumber && !splitsWord
}
