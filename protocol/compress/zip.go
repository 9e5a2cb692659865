package compress

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

// These constants describe Seata's zip format, which is a single entry of a zip file: a header, the deflated body, and
// a data descriptor with the sizes. The central directory that normally ends a zip file is missing, because Seata takes
// the output before Java's ZipOutputStream has written it. Neither Java's ZipInputStream nor this package needs the
// directory.
const (
	zipHeaderMagic     = "PK\x03\x04"
	zipDescriptorMagic = "PK\x07\x08"
	zipHeaderLen       = 30 // excluding the entry's name
	zipDescriptorLen   = 16
	zipMinLen          = zipHeaderLen + zipDescriptorLen

	zipVersion      = 20       // 2.0, the first version that supports deflate
	zipSizesFollow  = 1 << 3   // a flag: the checksum and the sizes are in the descriptor
	zipNamesAreUTF8 = 1 << 11  // a flag: the entry's name is UTF-8
	zipDeflated     = 8        // the compression method
	zipNewYear1980  = 1<<5 | 1 // the modification date, 1 January 1980, in MS-DOS format
	zipName         = "zip"    // the entry's name
)

// The offsets of the fields that this package reads from the header and from the descriptor.
const (
	zipHeaderFlagsOffset    = 6
	zipHeaderMethodOffset   = 8
	zipHeaderNameLenOffset  = 26
	zipHeaderExtraLenOffset = 28

	zipDescriptorChecksumOffset     = 4
	zipDescriptorPackedSizeOffset   = 8
	zipDescriptorExpandedSizeOffset = 12
)

// flateReader pairs a decompressor with its input reader, so that both are pooled together.
type flateReader struct {
	packed bytes.Reader
	z      io.ReadCloser
}

// unzip decompresses a single zip entry. Java would also accept several entries and concatenate them, but no peer sends
// more than one.
func (p *Pool) unzip(buf, packed []byte, limit int) ([]byte, error) {
	deflated, err := zipContent(packed)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	descriptor := packed[len(packed)-zipDescriptorLen:]
	size := binary.LittleEndian.Uint32(descriptor[zipDescriptorExpandedSizeOffset:])
	body, err := outputBuffer(buf, uint64(size), packed, deflateRatio, limit)
	if err != nil {
		return nil, err
	}

	r, ok := p.flateReaders.Get().(*flateReader)
	if !ok {
		r = &flateReader{z: flate.NewReader(nil)}
	}
	r.packed.Reset(deflated)
	err = r.fill(body)
	r.packed.Reset(nil)
	p.flateReaders.Put(r)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if crc32.ChecksumIEEE(body) != binary.LittleEndian.Uint32(descriptor[zipDescriptorChecksumOffset:]) {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, errors.New("wrong checksum"))
	}
	return body, nil
}

// zipContent validates the entry's header and descriptor, and returns the deflated data between them.
func zipContent(packed []byte) ([]byte, error) {
	if len(packed) < zipMinLen {
		return nil, fmt.Errorf("%d bytes, the shortest has %d", len(packed), zipMinLen)
	}
	if string(packed[:4]) != zipHeaderMagic {
		return nil, fmt.Errorf("it begins with %x", packed[:4])
	}
	flags := binary.LittleEndian.Uint16(packed[zipHeaderFlagsOffset:])
	method := binary.LittleEndian.Uint16(packed[zipHeaderMethodOffset:])
	if flags&^zipNamesAreUTF8 != zipSizesFollow || method != zipDeflated {
		return nil, fmt.Errorf("flags %#x and method %d, Java writes a deflated entry with its sizes behind it", flags, method)
	}

	nameLen := int(binary.LittleEndian.Uint16(packed[zipHeaderNameLenOffset:]))
	extraLen := int(binary.LittleEndian.Uint16(packed[zipHeaderExtraLenOffset:]))
	start := zipHeaderLen + nameLen + extraLen
	end := len(packed) - zipDescriptorLen
	if start > end || string(packed[end:end+4]) != zipDescriptorMagic {
		return nil, errors.New("it does not end with a descriptor")
	}
	size := binary.LittleEndian.Uint32(packed[end+zipDescriptorPackedSizeOffset:])
	if uint64(size) != uint64(end-start) {
		return nil, fmt.Errorf("%d packed bytes where its descriptor says %d", end-start, size)
	}
	return packed[start:end], nil
}

// fill decompresses the input into body. The output must have exactly the length of body.
func (r *flateReader) fill(body []byte) error {
	if err := r.z.(flate.Resetter).Reset(&r.packed, nil); err != nil {
		return err
	}
	return readExactly(r.z, &r.packed, body, "descriptor")
}

// appendZip appends body to dst as a zip entry in Java's layout. The only difference is a fixed modification time,
// which no reader uses.
func (p *Pool) appendZip(dst, body []byte) ([]byte, error) {
	le := binary.LittleEndian
	b := append(dst, zipHeaderMagic...)
	b = le.AppendUint16(b, zipVersion)
	b = le.AppendUint16(b, zipSizesFollow|zipNamesAreUTF8)
	b = le.AppendUint16(b, zipDeflated)
	b = le.AppendUint16(b, 0) // the modification time
	b = le.AppendUint16(b, zipNewYear1980)
	b = append(b, make([]byte, 12)...) // the checksum and sizes are in the descriptor instead
	b = le.AppendUint16(b, uint16(len(zipName)))
	b = le.AppendUint16(b, 0) // no extra field
	b = append(b, zipName...)

	start := len(b)
	b, err := p.appendFlate(b, body)
	if err != nil {
		return dst, err
	}

	size := len(b) - start
	b = append(b, zipDescriptorMagic...)
	b = le.AppendUint32(b, crc32.ChecksumIEEE(body))
	b = le.AppendUint32(b, uint32(size))
	return le.AppendUint32(b, uint32(len(body))), nil
}

func (p *Pool) appendFlate(dst, body []byte) ([]byte, error) {
	newWriter := func(out io.Writer) (resettableWriter, error) { return flate.NewWriter(out, flate.BestSpeed) }
	return appendWithPooledWriter(&p.flateWriters, newWriter, dst, body)
}
