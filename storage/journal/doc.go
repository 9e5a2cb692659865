// Package journal is the write-ahead log of one Raft node in the embedded store (storage/replica).
//
// The log is a sequence of preallocated files, called segments. Raft's entries, term and vote are all written to one
// stream of records, so a round of consensus needs only one write and one sync. Each record contains the checksum of
// the previous record.
//
// [Open] verifies the whole log. It removes a torn write, the incomplete last append of a crashed process, and reports
// any other unreadable data as damage.
//
// Start reading at journal.go. record.go has the format, and scan.go the recovery.
package journal
