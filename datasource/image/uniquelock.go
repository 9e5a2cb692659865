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

// AddUnique adds locks for the unique index values that a statement has claimed or released. For example, if a
// statement changes a user's email, no other row may take the old address until it is certain that the statement will
// not be rolled back.
//
// before and after must hold complete rows, and for an UPDATE the same rows. The primary key is skipped, because the
// rows themselves are locked by it.
func (l *Locks) AddUnique(t *schema.Table, before, after Image) error {
	unique := make([]schema.UniqueKey, 0, 4)
	for _, key := range t.Unique {
		if !skipsUniqueLock(t, key) {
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
		after, err = Matching(t, after, before)
		if err != nil {
			return err
		}
	}
	for i := range max(len(before.Rows), len(after.Rows)) {
		var beforeRow, afterRow Row
		if i < len(before.Rows) {
			beforeRow = before.Rows[i]
		}
		if i < len(after.Rows) {
			afterRow = after.Rows[i]
		}
		for _, key := range unique {
			oldKey := uniqueLockKey(t, key, beforeRow)
			newKey := uniqueLockKey(t, key, afterRow)
			if oldKey == newKey && !mayEnterOrLeaveIndex(t, key, beforeRow, afterRow) {
				continue
			}
			for _, text := range []string{oldKey, newKey} {
				if text == "" {
					continue
				}
				for _, name := range names {
					l.add(name, text)
				}
			}
		}
	}
	return nil
}

// AddValue adds the lock for a row's value in the unique index with the given columns. It is the same lock that
// AddUnique would add.
func (l *Locks) AddValue(t *schema.Table, columns []schema.UniqueColumn, row Row) error {
	names, err := l.appendNames(nil, t)
	if err != nil {
		return err
	}
	text := uniqueLockKey(t, schema.UniqueKey{Columns: columns, NullsEqual: true}, row)
	if text == "" {
		return nil
	}
	for _, name := range names {
		l.add(name, text)
	}
	return nil
}

// appendUniqueKeys appends the locks for a row's values in all unique indexes, except partial indexes.
//
// Add uses it for a table whose rows are identified by a unique index, for lack of a primary key. After a migration,
// processes may choose different indexes for that. They still exclude each other through any index that both know.
func appendUniqueKeys(keys []string, t *schema.Table, row Row) []string {
	for _, key := range t.Unique {
		if text := uniqueLockKey(t, key, row); text != "" && key.Where == "" {
			keys = append(keys, text)
		}
	}
	return keys
}

// AddKeyless adds the locks for rows that the global transaction xid has inserted into a table without a key. No other
// global transaction can change these rows, and inserts of equal rows must not wait for each other. So only the rows'
// unique values are locked, and one key derived from xid. That key lets a check of the whole table, such as XA's, see
// that rows may still be removed.
func (l *Locks) AddKeyless(t *schema.Table, img Image, xid string) error {
	names, err := l.appendNames(nil, t)
	if err != nil {
		return err
	}
	sum := sha256.Sum256([]byte(xid))
	keys := []string{uniqueKeyPrefix + hex.EncodeToString(sum[:16])}
	for _, row := range img.Rows {
		keys = appendUniqueKeys(keys, t, row)
	}
	for _, name := range names {
		for _, key := range keys {
			l.add(name, key)
		}
	}
	return nil
}

// skipsUniqueLock reports whether AddUnique skips an index. It skips an index that includes the whole primary key, and an index
// on an expression whose value images do not hold.
func skipsUniqueLock(t *schema.Table, key schema.UniqueKey) bool {
	isOpaqueExpression := func(c schema.UniqueColumn) bool { return c.Name == "" && c.Folds == "" }
	if slices.ContainsFunc(key.Columns, isOpaqueExpression) {
		return true
	}
	for _, name := range t.PrimaryKey {
		coversColumn := func(c schema.UniqueColumn) bool { return c.Prefix == 0 && strings.EqualFold(c.Name, name) }
		if !slices.ContainsFunc(key.Columns, coversColumn) {
			return false
		}
	}
	return true
}

// identifierPattern matches an identifier in the condition of a partial index.
var identifierPattern = regexp.MustCompile(`[\pL_][\pL\pN_$]*`)

// usedByUniqueIndex reports whether column is part of a unique index, or appears in the condition of a partial unique
// index.
func usedByUniqueIndex(t *schema.Table, column string) bool {
	for _, key := range t.Unique {
		for _, u := range key.Columns {
			if strings.EqualFold(u.Name, column) {
				return true
			}
		}
		for _, name := range identifierPattern.FindAllString(key.Where, -1) {
			if strings.EqualFold(name, column) {
				return true
			}
		}
	}
	return false
}

// mayEnterOrLeaveIndex reports whether a column in a partial index's condition has changed, so that the row may have entered
// or left the index.
func mayEnterOrLeaveIndex(t *schema.Table, key schema.UniqueKey, before, after Row) bool {
	if key.Where == "" || before == nil || after == nil {
		return false
	}
	for _, name := range identifierPattern.FindAllString(key.Where, -1) {
		old, found := before.Field(name)
		now, _ := after.Field(name)
		c, _ := t.Column(name)
		if found && !equalInColumn(c, old.Value, now.Value) {
			return true
		}
	}
	return false
}

// uniqueLockKey returns the lock key for a row's values in a unique index. It returns "" if a value is NULL and therefore
// cannot conflict with other rows.
//
// The key is a hash, so that it fits into every coordinator's lock table and cannot be mistaken for a primary key. Two
// texts get the same key if one of the database's collations might treat them as equal.
func uniqueLockKey(t *schema.Table, key schema.UniqueKey, row Row) string {
	hashed := make([]byte, 0, 256)
	for _, u := range key.Columns {
		name := u.Name + u.Folds // only one of the two is set
		f, found := row.Field(name)
		if !found || (f.Value == nil && !key.NullsEqual) {
			return ""
		}
		text := canonical(indexPrefix(f.Value, u.Prefix))
		c, _ := t.Column(name)
		if c.CaseInsensitive || u.Collation != "" || u.Folds != "" {
			text = foldText(text)
		}

		// A zero byte ends each name and each value.
		hashed = append(hashed, strings.ToLower(name)...)
		hashed = append(hashed, 0)
		hashed = append(hashed, strings.TrimRight(text, " ")...)
		hashed = append(hashed, 0)
	}
	sum := sha256.Sum256(hashed)
	return uniqueKeyPrefix + lowerBase32.EncodeToString(sum[:20])
}

// lowerBase32 is base32.HexEncoding in lower case.
var lowerBase32 = base32.NewEncoding("0123456789abcdefghijklmnopqrstuv").WithPadding(base32.NoPadding)

// indexPrefix returns the part of a value that a prefix index covers: the first length bytes, or characters for a text. A
// length of 0 means the whole value.
func indexPrefix(value any, length int) any {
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

// uniqueKeyPrefix is the prefix of the lock keys for unique values.
const uniqueKeyPrefix = "~"

// MayLockUniqueValue reports whether a lock key has the form of those that AddUnique adds.
func MayLockUniqueValue(key string) bool { return strings.HasPrefix(key, uniqueKeyPrefix) }

// foldText removes accents and folds the case of text.
func foldText(text string) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII }) {
		return strings.ToLower(text)
	}
	dropAccent := func(r rune) rune {
		if unicode.Is(unicode.Mn, r) {
			return -1
		}
		return r
	}
	decomposed := norm.NFKD.String(text) // separates accents from their letters
	return cases.Fold().String(strings.Map(dropAccent, decomposed))
}
