package hessian

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/codec"
)

// The tags of Hessian 2 (http://hessian.caucho.com/doc/hessian-serialization.html), and the limits of its compact
// encodings.
const (
	tagNull        = 'N'
	tagTrue        = 'T'
	tagFalse       = 'F'
	tagInt         = 'I'
	tagLong        = 'L'
	tagLongOfInt   = 0x59
	tagString      = 'S'
	tagChunk       = 'R'
	tagClass       = 'C'
	tagObject      = 'O'
	tagRef         = 'Q'
	tagTypedList   = 'V'
	tagUntypedList = 0x58

	shortObject      = 0x60 // plus a class index from 0 to 15
	shortTypedList   = 0x70 // plus a list length from 0 to 7
	shortUntypedList = 0x78 // plus a list length from 0 to 7
	midString        = 0x30 // plus the two highest bits of a string's length

	maxShortClassIndex = 15     // the highest class index that fits into a tag
	maxShortList       = 7      // the longest list whose length fits into its tag
	maxShortString     = 0x1f   // the longest string whose tag is its length
	maxMidString       = 0x3ff  // the longest string with a two-byte header (tags 0x30 to 0x33)
	maxChunk           = 0x8000 // the longest chunk of a string, in UTF-16 code units
)

// writer appends Hessian values to b. It records the first error in err.
type writer struct {
	b        []byte
	names    codec.Names
	inMerged bool
	err      error
	// classes lists the classes whose definitions have been written, in the order of their indexes.
	classes []string
	// refCount counts the objects and lists written so far. Java numbers all of them for back-references.
	refCount int
	// enums lists the enumeration values written so far. Each is written once, and then referred to.
	enums []enumRef
}

// enumRef records the back-reference number of an enumeration value that has been written.
type enumRef struct {
	class string
	value int
	ref   int
}

func (w *writer) fail(sentinel error, format string, args ...any) {
	if w.err == nil {
		w.err = wrapf(sentinel, format, args...)
	}
}

func (w *writer) writeMessage(m protocol.Message) {
	if m == nil {
		w.fail(codec.ErrInvalid, "a nil message")
		return
	}
	fields := layout(m)
	if fields == nil {
		w.fail(codec.ErrUnknownType, "%T has no body in this codec", m)
		return
	}
	w.checkIDs(m)
	w.refCount++
	w.writeObjectHeader(classNameOf(m.TypeCode(), w.names), fields)
	for _, f := range fields {
		if w.err != nil {
			return
		}
		w.writeField(f)
	}
}

// checkIDs fails unless a merged message has one request id for each message.
func (w *writer) checkIDs(m protocol.Message) {
	var ids, messages int
	switch m := m.(type) {
	case *protocol.Merged:
		ids = len(m.IDs)
		messages = len(m.Messages)
		if ids == 0 {
			return // clients before 1.5.0 send no ids
		}
	case *protocol.BatchResult:
		ids = len(m.IDs)
		messages = len(m.Messages)
	}
	if ids != messages {
		w.fail(codec.ErrInvalid, "%d ids for %d messages", ids, messages)
	}
}

// writeObjectHeader writes the start of an object. On the first use of a class, it writes the class definition first.
func (w *writer) writeObjectHeader(class string, fields []field) {
	index := slices.Index(w.classes, class)
	if index < 0 {
		index = len(w.classes)
		w.classes = append(w.classes, class)
		w.b = append(w.b, tagClass)
		w.writeText(class)
		w.writeInt(int32(len(fields)))
		for _, f := range fields {
			w.writeText(f.name)
		}
	}
	if index <= maxShortClassIndex {
		w.b = append(w.b, shortObject+byte(index))
		return
	}
	w.b = append(w.b, tagObject)
	w.writeInt(int32(index))
}

func (w *writer) writeField(f field) {
	switch v := f.value.(type) {
	case nil:
		w.b = append(w.b, tagNull)
	case *string:
		w.writeStringField(f.name, *v)
	case *bool:
		if *v {
			w.b = append(w.b, tagTrue)
		} else {
			w.b = append(w.b, tagFalse)
		}
	case *int16:
		w.writeInt(int32(*v))
	case *int32:
		w.writeInt(*v)
	case *int64:
		w.writeLong(*v)
	case *[]int32:
		w.writeIDs(*v)
	case messageList:
		w.writeMessages(v)
	default:
		if e, ok := enumOf(f.value); ok {
			w.writeEnum(f.name, e)
			return
		}
		w.fail(codec.ErrInvalid, "field %s has a value of type %T", f.name, f.value)
	}
}

// writeStringField writes a string, or null if the string is empty. Invalid UTF-8 is an error, except in a failure's
// message. That message is only informational, so invalid bytes in it are replaced instead of failing the whole
// response.
func (w *writer) writeStringField(name, s string) {
	if name == "msg" {
		s = strings.ToValidUTF8(s, "\ufffd")
	}
	switch {
	case s == "":
		w.b = append(w.b, tagNull)
	case !utf8.ValidString(s):
		w.fail(codec.ErrInvalid, "field %s is not UTF-8; set seata.transport.serialization=seata, which carries any bytes", name)
	default:
		w.writeText(s)
	}
}

// writeText writes a string, in several chunks if it is long. Java counts the length in UTF-16 code units, and encodes each
// unit separately in UTF-8, including both halves of a surrogate pair. A chunk never ends in the middle of a surrogate
// pair.
func (w *writer) writeText(s string) {
	units := utf16Len(s)
	for units > maxChunk {
		chunkUnits := 0
		chunkBytes := 0
		for i, r := range s {
			size := utf16.RuneLen(r)
			if chunkUnits+size > maxChunk {
				chunkBytes = i
				break
			}
			chunkUnits += size
		}
		w.b = append(w.b, tagChunk, byte(chunkUnits>>8), byte(chunkUnits))
		w.writeCodeUnits(s[:chunkBytes])
		s = s[chunkBytes:]
		units -= chunkUnits
	}
	switch {
	case units <= maxShortString:
		w.b = append(w.b, byte(units))
	case units <= maxMidString:
		w.b = append(w.b, midString+byte(units>>8), byte(units))
	default:
		w.b = append(w.b, tagString, byte(units>>8), byte(units))
	}
	w.writeCodeUnits(s)
}

// writeCodeUnits appends the UTF-16 code units of s, each encoded separately in UTF-8.
func (w *writer) writeCodeUnits(s string) {
	for _, r := range s {
		if r <= math.MaxUint16 {
			w.b = utf8.AppendRune(w.b, r)
			continue
		}
		high, low := utf16.EncodeRune(r)
		w.writeSurrogate(high)
		w.writeSurrogate(low)
	}
}

// writeSurrogate appends one half of a surrogate pair, encoded in three bytes.
func (w *writer) writeSurrogate(r rune) {
	w.b = append(w.b, 0xe0|byte(r>>12), 0x80|byte(r>>6)&0x3f, 0x80|byte(r)&0x3f)
}

func utf16Len(s string) int {
	n := 0
	for _, r := range s {
		n += utf16.RuneLen(r)
	}
	return n
}

// writeInt appends v in its shortest encoding. The compact encodings take one, two or three bytes. Their tag is the tag
// that means zero, such as 0x90, plus the number's highest bits.
func (w *writer) writeInt(v int32) {
	switch {
	case v >= -0x10 && v <= 0x2f:
		w.b = append(w.b, byte(0x90+v))
	case v >= -0x800 && v <= 0x7ff:
		w.b = append(w.b, byte(0xc8+(v>>8)), byte(v))
	case v >= -0x40000 && v <= 0x3ffff:
		w.b = append(w.b, byte(0xd4+(v>>16)), byte(v>>8), byte(v))
	default:
		w.b = binary.BigEndian.AppendUint32(append(w.b, tagInt), uint32(v))
	}
}

// writeLong is like writeInt, for a 64-bit integer, which has other tags.
func (w *writer) writeLong(v int64) {
	switch {
	case v >= -0x08 && v <= 0x0f:
		w.b = append(w.b, byte(0xe0+v))
	case v >= -0x800 && v <= 0x7ff:
		w.b = append(w.b, byte(0xf8+(v>>8)), byte(v))
	case v >= -0x40000 && v <= 0x3ffff:
		w.b = append(w.b, byte(0x3c+(v>>16)), byte(v>>8), byte(v))
	case v >= math.MinInt32 && v <= math.MaxInt32:
		w.b = binary.BigEndian.AppendUint32(append(w.b, tagLongOfInt), uint32(v))
	default:
		w.b = binary.BigEndian.AppendUint64(append(w.b, tagLong), uint64(v))
	}
}

// writeEnum writes an enumeration value, or a back-reference if the same value was written before. The global status
// protocol.StatusNone is written as null.
func (w *writer) writeEnum(name string, e enum) {
	v := e.get()
	if name == "globalStatus" && v == int(protocol.StatusNone) {
		w.b = append(w.b, tagNull)
		return
	}
	if v < 0 || v > e.highest {
		w.fail(codec.ErrInvalid, "field %s is %d, which has no name in Java", name, v)
		return
	}
	class := w.names.String() + ".core." + e.class
	for _, written := range w.enums {
		if written.class == e.class && written.value == v {
			w.b = append(w.b, tagRef)
			w.writeInt(int32(written.ref))
			return
		}
	}
	w.enums = append(w.enums, enumRef{class: e.class, value: v, ref: w.refCount})
	w.refCount++
	w.writeObjectHeader(class, []field{{"name", nil}})
	w.writeText(e.nameOf(v))
}

func (w *writer) writeListHeader(n int) {
	w.refCount++
	if n <= maxShortList {
		w.b = append(w.b, shortUntypedList+byte(n))
		return
	}
	w.b = append(w.b, tagUntypedList)
	w.writeInt(int32(n))
}

func (w *writer) writeIDs(ids []int32) {
	w.writeListHeader(len(ids))
	for _, id := range ids {
		w.writeInt(id)
	}
}

func (w *writer) writeMessages(l messageList) {
	n := len(*l.messages)
	switch {
	case w.inMerged:
		w.fail(codec.ErrNested, "at most one level is allowed")
		return
	case n > MaxMerged:
		w.fail(codec.ErrTooLong, "%d messages, at most %d fit", n, MaxMerged)
		return
	case !l.isArray:
		w.writeListHeader(n)
	default:
		w.writeArrayHeader(n)
	}
	w.inMerged = true
	for _, m := range *l.messages {
		if w.err != nil {
			return
		}
		w.writeMessage(m)
	}
}

// writeArrayHeader writes the header of the array in a MergeResultMessage. A body has at most one array, so the array's type
// is always written in full.
func (w *writer) writeArrayHeader(n int) {
	w.refCount++
	class := "[" + classPrefix(w.names) + "AbstractResultMessage"
	if n <= maxShortList {
		w.b = append(w.b, shortTypedList+byte(n))
		w.writeText(class)
		return
	}
	w.b = append(w.b, tagTypedList)
	w.writeText(class)
	w.writeInt(int32(n))
}
