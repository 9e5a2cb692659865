package readset

import "github.com/qiao-tx/qiao/protocol/ext"

// One value can have two fingerprints. For example, a query that only filters by a large value reports the fingerprint
// of a digest that the database has computed. Only a write carries both, so CheckWrites compares them.

// observeOtherForm records a read if either it or the remembered value is a digest, but not both. It reports whether it
// did. The full value takes precedence, because the application has never seen the value behind a digest.
func (c *column) observeOtherForm(value uint64) bool {
	if c.refused {
		c.earlierDigest = 0
		return false
	}
	if ext.IsDigest(c.value) == ext.IsDigest(value) {
		return false
	}
	if ext.IsDigest(c.value) {
		c.earlierDigest = c.value
		c.value = value
	}
	return true
}

// resolveAliases replaces each remembered fingerprint that stands for an old value of w with the writer's fingerprint.
func (r *row) resolveAliases(w ext.RowWrite) {
	for _, c := range w.Columns {
		read := r.column(c.Name)
		if read == nil {
			continue
		}
		isAlias := func(value uint64) bool { return value != unseenValue && value == c.BeforeAlias }
		if isAlias(read.value) {
			read.value = c.Before
		}
		if isAlias(read.written) {
			read.written = c.Before
		}
		if read.earlierDigest != 0 && !isAlias(read.earlierDigest) {
			read.sawOtherValue = true
		}
		read.earlierDigest = 0
	}
}
