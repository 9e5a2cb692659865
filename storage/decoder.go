package storage

import (
	"fmt"
	"math"
)

// decoder reads the varints and strings of an encoded Batch or State. It remembers its first error, so that callers
// need to check only once, with end.
type decoder struct {
	data  []byte
	pos   int
	err   error
	texts *Texts
}

func (d *decoder) fail(problem string) {
	if d.err == nil {
		d.err = fmt.Errorf("%w: %s at byte %d of %d", ErrBadEncoding, problem, d.pos, len(d.data))
	}
}

// end returns the decoder's first error. Unread data also counts as an error.
func (d *decoder) end() error {
	if d.pos != len(d.data) {
		d.fail("bytes left over")
	}
	return d.err
}

func (d *decoder) version() byte {
	v := d.byte()
	if d.err == nil && v != codecVersion && v != sharedLocksVersion && v != lockGroupsVersion {
		d.fail(fmt.Sprintf("version %d, want %d, %d or %d (written by another version of the program?)", v, codecVersion, sharedLocksVersion, lockGroupsVersion))
	}
	return v
}

// checkVersion fails unless version is the lowest that can encode the branches. So each value has exactly one encoding.
func (d *decoder) checkVersion(version byte, branches []Branch) {
	if version != versionOf(branches) {
		d.fail(fmt.Sprintf("version %d without shared locks", version))
	}
}

func (d *decoder) byte() byte {
	if d.err != nil {
		return 0
	}
	if d.pos == len(d.data) {
		d.fail("end of data")
		return 0
	}
	b := d.data[d.pos]
	d.pos++
	return b
}

func (d *decoder) bool() bool {
	b := d.byte()
	if b > 1 {
		d.fail("neither true nor false")
	}
	return b == 1
}

// uvarint reads an unsigned varint. It accepts only the shortest form, so that each value has exactly one encoding.
func (d *decoder) uvarint() uint64 {
	var v uint64
	for shift := uint(0); ; shift += 7 {
		b := d.byte()
		if d.err != nil {
			return 0
		}
		overflows := shift == 63 && b > 1 // The tenth byte has room for only one bit.
		padded := shift > 0 && b == 0
		if overflows || padded {
			d.fail("number too long")
			return 0
		}
		v |= uint64(b&0x7f) << shift
		if b < 0x80 {
			return v
		}
	}
}

// varint reads a signed varint, which is zigzag-encoded as in binary.AppendVarint.
func (d *decoder) varint() int64 {
	u := d.uvarint()
	return int64(u>>1) ^ -int64(u&1)
}

func (d *decoder) int32() int32 {
	v := d.varint()
	if v < math.MinInt32 || v > math.MaxInt32 {
		d.fail("number out of range")
		return 0
	}
	return int32(v)
}

// listLength reads the length of a list whose elements take at least minElementBytes each.
func (d *decoder) listLength(minElementBytes int) int {
	n := d.uvarint()
	if n > uint64((len(d.data)-d.pos)/minElementBytes) {
		d.fail("list longer than the data")
		return 0
	}
	return int(n)
}

// string reads a length-prefixed string.
func (d *decoder) string() string { return string(d.rawString()) }

// internedString reads and interns a string that many transactions share, such as a resource id.
func (d *decoder) internedString() string { return d.texts.intern(d.rawString()) }

// rawString reads a length-prefixed string, and returns it as a slice of d.data.
func (d *decoder) rawString() []byte {
	n := d.uvarint()
	if n > uint64(len(d.data)-d.pos) {
		d.fail("text longer than the data")
		return nil
	}
	s := d.data[d.pos : d.pos+int(n)]
	d.pos += int(n)
	return s
}
