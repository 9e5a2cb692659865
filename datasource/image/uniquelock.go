package image

import (
	"crypto/sha256"
	"encoding/base32"
	"encoding/hex"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// AddUnique takes the values of unique indexes that a statement took or gave up: another
// row must not get one before it is certain that the statement is not rolled back. before
// and after are the whole rows; an UPDATE has the same rows in both. The key of the table's
// rows is left out, because the rows themselves are locked.
func (l *Locks) AddUnique(t *schema.Table, before, after Image) error {
	unique := make([]schema.UniqueKey, 0, 4)
	for _, key := range t.Unique {
		if !ownKey(t, key) {
			unique = append(unique, key)
		}
	}
	if len(unique) == 0 {
		return nil
	}
	names, err := l.appendNames(make([]string, 0, 4), t)
	if err != nil {
		return err
	}
	if len(before.Rows) > 0 && len(after.Rows) > 0 {
		if after, err = Matching(t, after, before); err != nil {
			return err
		}
	}
	for i := range max(len(before.Rows), len(after.Rows)) {
		var was, is Row
		if i < len(before.Rows) {
			was = before.Rows[i]
		}
		if i < len(after.Rows) {
			is = after.Rows[i]
		}
		for _, key := range unique {
			old, now := uniqueKey(t, key, was), uniqueKey(t, key, is)
			if old == now && !entersOrLeaves(t, key, was, is) {
				continue
			}
			for _, text := range []string{old, now} {
				for _, name := range names {
					if text != "" {
						l.add(name, text)
					}
				}
			}
		}
	}
	return nil
}

// AddValue takes the value that a row has in a unique index with the given columns, as AddUnique locks it.
func (l *Locks) AddValue(t *schema.Table, columns []schema.UniqueColumn, row Row) error {
	names, err := l.appendNames(nil, t)
	if text := uniqueKey(t, schema.UniqueKey{Columns: columns, NullsEqual: true}, row); text != "" {
		for _, name := range names {
			l.add(name, text)
		}
	}
	return err
}

// appendUniqueKeys appends the locks of a row's values in all unique indexes. Where an index serves as the key, a
// migration may make processes choose different ones; they still exclude each other through any that both know.
func appendUniqueKeys(keys []string, t *schema.Table, row Row) []string {
	for _, key := range t.Unique {
		if text := uniqueKey(t, key, row); text != "" && key.Where == "" {
			keys = append(keys, text)
		}
	}
	return keys
}

// AddKeyless takes rows that a global transaction has inserted into a table without a key. No other can change them,
// and equal rows must not wait for each other. So it locks only their unique values, and one key of the transaction's
// own, by which a check of the whole table, such as XA's, sees that rows may yet be removed.
func (l *Locks) AddKeyless(t *schema.Table, img Image, xid string) error {
	names, err := l.appendNames(nil, t)
	sum := sha256.Sum256([]byte(xid))
	keys := []string{uniqueMark + hex.EncodeToString(sum[:16])}
	for _, row := range img.Rows {
		keys = appendUniqueKeys(keys, t, row)
	}
	for _, name := range names {
		for _, key := range keys {
			l.add(name, key)
		}
	}
	return err
}

// ownKey tells that the index has a column of which images hold nothing, or that its
// columns include the primary key.
func ownKey(t *schema.Table, key schema.UniqueKey) bool {
	has := func(name string) bool {
		return slices.ContainsFunc(key.Columns, func(c schema.UniqueColumn) bool { return c.Prefix == 0 && strings.EqualFold(c.Name, name) })
	}
	unknown := func(c schema.UniqueColumn) bool { return c.Name == "" && c.Folds == "" }
	return slices.ContainsFunc(key.Columns, unknown) || !slices.ContainsFunc(t.PrimaryKey, func(name string) bool { return !has(name) })
}

// word is a name within the condition of a partial index.
var word = regexp.MustCompile(`[\pL_][\pL\pN_$]*`)

// decidesUnique tells that a unique index has a column, or names it in its condition.
func decidesUnique(t *schema.Table, column string) bool {
	for _, key := range t.Unique {
		if slices.ContainsFunc(key.Columns, func(u schema.UniqueColumn) bool { return strings.EqualFold(u.Name, column) }) ||
			slices.ContainsFunc(word.FindAllString(key.Where, -1), func(name string) bool { return strings.EqualFold(name, column) }) {
			return true
		}
	}
	return false
}

// entersOrLeaves tells that a column changed which decides whether a partial index has the row.
func entersOrLeaves(t *schema.Table, key schema.UniqueKey, was, is Row) bool {
	if key.Where == "" || was == nil || is == nil {
		return false
	}
	for _, name := range word.FindAllString(key.Where, -1) {
		old, found := was.Field(name)
		now, _ := is.Field(name)
		if c, _ := t.Column(name); found && !equalIn(c, old.Value, now.Value) {
			return true
		}
	}
	return false
}

// uniqueKey is the lock of a row's values in a unique index; "" if no other row conflicts with them, because one is NULL. It is a hash,
// so that it fits into the tables of every coordinator and is not taken for a primary key.
// Texts count as equal if one of the database's collations might take them so.
func uniqueKey(t *schema.Table, key schema.UniqueKey, row Row) string {
	hashed := make([]byte, 0, 256)
	for _, u := range key.Columns {
		name := u.Name + u.Folds // one of them
		f, found := row.Field(name)
		if !found || f.Value == nil && !key.NullsEqual {
			return ""
		}
		text := canonical(beginning(f.Value, u.Prefix))
		if c, _ := t.Column(name); c.CaseInsensitive || u.Collation != "" || u.Folds != "" {
			text = folded(text)
		}
		hashed = append(append(hashed, strings.ToLower(name)...), 0)
		hashed = append(append(hashed, strings.TrimRight(text, " ")...), 0)
	}
	sum := sha256.Sum256(hashed)
	return uniqueMark + lowerBase32.EncodeToString(sum[:20])
}

// lowerBase32 is base32.HexEncoding in lower case.
var lowerBase32 = base32.NewEncoding("0123456789abcdefghijklmnopqrstuv").WithPadding(base32.NoPadding)

// beginning is the part of a value that an index has: so many bytes, or letters of a text.
func beginning(value any, length int) any {
	if length == 0 {
		return value
	}
	switch v := value.(type) {
	case []byte:
		return v[:min(length, len(v))]
	case string:
		if letters := []rune(v); len(letters) > length {
			return string(letters[:length])
		}
	}
	return value
}

// uniqueMark begins the locks of unique values.
const uniqueMark = "~"

// folded takes accents and the case of letters away.
func folded(text string) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII }) {
		return strings.ToLower(text)
	}
	return cases.Fold().String(strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Mn, r) {
			return -1
		}
		return r
	}, norm.NFKD.String(text)))
}
