// Package native implements Seata's own binary serializer, which is codec 1 ("seata") on the wire, and the default
// codec. [Append] and [Decode] convert every message of package protocol. versions.go has the variants for frame
// versions 0 and 2.
//
// A body consists of a 2-byte type code, followed by the fields. layout.go defines the order of the fields once, for
// both encoding and decoding. All numbers are big endian. A string is preceded by its length in 2 or 4 bytes. Null and
// empty strings are encoded in the same way.
//
// Like Java's decoder, this decoder is lenient in three ways:
//   - It ignores bytes after the last known field, because newer versions of Seata append fields there.
//   - A registration or an UndoLogDelete may end early, between two fields. The missing fields are left empty.
//   - A merged request may lack its request ids, which clients before 1.5.0 do not send.
package native
