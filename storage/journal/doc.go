// Package journal is the write-ahead log of one Raft node.
//
// Entries, term and vote share one stream of records with chained checksums, so a round of consensus takes one write
// and one sync. On opening it distinguishes damage from a torn write.
package journal
