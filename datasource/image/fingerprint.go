package image

import (
	"cmp"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Fingerprints are hashes that let the coordinator compare rows that different processes have read and written, without
// seeing the values. All releases must compute the same fingerprints. A fingerprint is never 0.

// Fingerprint returns a hash of an image value.
func Fingerprint(value any) uint64 {
	const null = 2 // The fingerprints of all other values are odd.
	switch v := value.(type) {
	case nil:
		return null
	case Moment: // two sessions may have different time zones
		value = v.UTC
	}
	// canonical returns a type and a text, such as "number 9.9". Leave out the type,
	// because one process may still have the column's type from before a migration.
	_, text, _ := strings.Cut(canonical(value), " ")
	return xxhash.Sum64String(text) | 1 // Odd, and so neither 0 nor null.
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
		hash.ResetWithSeed(Fingerprint(f.Value))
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

// FieldFingerprint is like Fingerprint, but does not depend on the protocol over which the field was fetched.
func FieldFingerprint(t *schema.Table, f Field) uint64 {
	if _, isDouble := f.Value.(float64); !isDouble { // saves the search for the column
		return Fingerprint(f.Value)
	}
	return RecordedFingerprint(t, f)
}

// RecordedFingerprint is like FieldFingerprint, and also accepts a field of an undo record.
func RecordedFingerprint(t *schema.Table, f Field) uint64 {
	c, _ := t.Column(f.Name)
	return Fingerprint(normalized(c, f.Value))
}
