// Package backup writes the content of a store to one file with a checksum, and restores it. A restored store reuses no
// id, and resumes no unfinished transaction by itself.
package backup
