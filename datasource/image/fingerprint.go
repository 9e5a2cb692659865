package image

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Fingerprints are hashes that let the coordinator compare rows that different processes have read and written, without
// seeing the values. All releases must compute the same fingerprints. A fingerprint is never 0.

// Fingerprint returns a hash of an image value.
func Fingerprint(value any) uint64 {
	const null = 2 // The fingerprints of all other values are odd, except those of digests.
	switch v := value.(type) {
	case nil:
		return null
	case Moment: // two sessions may have different time zones
		value = v.UTC
	case string: // This case and the next four give the result of the code below, without its copies.
		return xxhash.Sum64String(v) | 1
	case []byte:
		return xxhash.Sum64(v) | 1
	case Date:
		return xxhash.Sum64String(trimFraction(string(v))) | 1
	case int32:
		return integerFingerprint(int64(v))
	case int64:
		return integerFingerprint(v)
	case Digest:
		return 1<<63 | xxhash.Sum64String(string(v))&^0xffff | 4 // the form that ext.IsDigest recognizes
	}
	// canonical returns a type and a text, such as "number 9.9". Leave out the type,
	// because one process may still have the column's type from before a migration.
	_, text, _ := strings.Cut(canonical(value), " ")
	return xxhash.Sum64String(text) | 1 // Odd, and so neither 0 nor null.
}

func integerFingerprint(n int64) uint64 {
	return xxhash.Sum64(strconv.AppendInt(make([]byte, 0, 20), n, 10)) | 1
}

// KeyFingerprint returns a hash of the values of a primary key or unique index. The order of the fields does not
// matter. Different rows can share a lock key, but their fingerprints differ, even across tables.
func KeyFingerprint(t *schema.Table, key []Field) uint64 {
	table := cmp.Or(t.Root, t.FullName())
	var sum uint64 // Adding the fields' hashes makes their order irrelevant.
	for _, f := range key {
		c, _ := t.Column(f.Name)
		if text, ok := f.Value.(string); ok && c.CaseInsensitive {
			f.Value = strings.ToLower(text)
		}
		var hash xxhash.Digest
		hash.ResetWithSeed(Fingerprint(roundedToScale(c, f.Value)))
		_, _ = hash.WriteString(table + "\x00" + c.Name)
		sum += hash.Sum64()
	}
	return sum | 1 // Never 0.
}

// IndexFingerprint returns the KeyFingerprint of a row's values in a unique index.
func IndexFingerprint(t *schema.Table, index []schema.UniqueColumn, row Row) uint64 {
	key := make([]Field, len(index))
	for i, u := range index {
		// The field stays empty for an index expression other than lower or upper. Queries identify rows only by
		// columns and by these two functions.
		key[i], _ = row.Field(cmp.Or(u.Name, u.Folds))
	}
	return KeyFingerprint(t, key)
}

// RowFingerprint returns the KeyFingerprint of a row's primary key, which the row must have.
func RowFingerprint(t *schema.Table, row Row) uint64 {
	key, _ := row.Key(t)
	return KeyFingerprint(t, key)
}

// FingerprintAlias returns the other fingerprint under which a query may have read the field's value, or 0. For a
// DOUBLE(10,2), that is the fingerprint over MySQL's other protocol. For a large value, it is that of its Digest.
func FingerprintAlias(t *schema.Table, f Field) uint64 {
	if digest := digestOf(f.Value); digest != "" {
		return Fingerprint(digest)
	}
	if _, isDouble := f.Value.(float64); !isDouble { // saves the search for the column
		return 0
	}
	c, _ := t.Column(f.Name)
	if other := overOtherProtocol(c, f.Value); !Equal(other, f.Value) {
		return Fingerprint(other)
	}
	return 0
}

// RecordedFingerprint is like Fingerprint, for a field of an undo record, which stores a YEAR as a date.
func RecordedFingerprint(t *schema.Table, f Field) uint64 {
	if c, _ := t.Column(f.Name); baseType(c.DatabaseType) == "year" {
		return Fingerprint(yearValue(f.Value))
	}
	return Fingerprint(f.Value)
}
