package hessian

import (
	"encoding/binary"
	"math"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/codec"
)

const (
	// maxFields is the maximum number of fields in a class. Seata's classes have at most eight. It also limits the
	// number of class definitions in a body.
	maxFields = 64
	// maxDepth is the maximum nesting depth of a value in an unknown field.
	maxDepth = 8
	// maxRefs is the maximum number of objects and lists in a body. It allows for a full merged message, plus a margin.
	maxRefs = MaxMerged + 1<<10
)

// This file decodes Hessian 2, the binary Java serialization format that Seata
// offers as one of its codecs. Every value starts with a tag, a byte that gives the
// value's type and, for small values, also its length or content. The input is
// untrusted, so only Seata's own classes are accepted, and all counts are limited.

// classDefinition is a class definition read from the body. Hessian sends the name and the field names of a class once,
// and each object then refers to that definition by its index.
type classDefinition struct {
	class  string
	fields []string
}

// reader decodes Hessian values from b. It records the first error in err, and all later reads do nothing, so callers
// need not check for an error after every read.
type reader struct {
	b         []byte
	pos       int
	names     codec.Names // the Java package of the body's classes
	err       error
	outermost protocol.Message // the top-level message, whose type is reported in errors
	inMerged  bool             // true once the list of a merged message has begun; such lists must not nest

	classes   []classDefinition // the class definitions read so far
	listTypes []string          // the list types read so far, which later lists may refer to by index
	// refs has an entry for each object and list read so far, because Hessian's back-references are indexes into that
	// sequence. The entry for an enumeration value holds its class, and the constant's name as the only field. All
	// other entries are empty.
	refs []classDefinition
}

func (r *reader) fail(sentinel error, format string, args ...any) {
	if r.err == nil {
		r.err = wrapf(sentinel, format, args...)
	}
}

// take consumes and returns the next n bytes. If too few remain, it sets r.err and returns nil.
func (r *reader) take(n int) []byte {
	if r.err != nil {
		return nil
	}
	if n > len(r.b)-r.pos {
		r.fail(codec.ErrTruncated, "%d bytes wanted, %d remain", n, len(r.b)-r.pos)
		return nil
	}
	p := r.b[r.pos : r.pos+n]
	r.pos += n
	return p
}

// nextTag consumes and returns the next tag. After an error it returns tagNull.
func (r *reader) nextTag() byte {
	if p := r.take(1); p != nil {
		return p[0]
	}
	return tagNull
}

// peekTag returns the next tag without consuming it.
func (r *reader) peekTag() byte {
	tag := r.nextTag()
	if r.err == nil {
		r.pos--
	}
	return tag
}

// readMessage reads an object of a message class. It returns nil if the value is null.
func (r *reader) readMessage() protocol.Message {
	definition, ok := r.readObjectHeader()
	if !ok {
		return nil
	}
	m := newMessage(definition.class, r.names)
	if m == nil {
		r.failUnknownClass(definition.class)
		return nil
	}
	if r.outermost == nil {
		r.outermost = m
	}
	r.addRef(classDefinition{})
	hasResultCode := false
	fields := layout(m)
	for _, name := range definition.fields {
		if r.err != nil {
			return m
		}
		f, known := findField(fields, name)
		switch {
		case !known || f.value == nil:
			r.skipValue(0)
		case name == "resultCode" && r.peekTag() == tagNull:
			// Consume the null, and leave hasResultCode false, so that
			// completeMessage derives the code.
			r.nextTag()
		default:
			if name == "resultCode" {
				hasResultCode = true
			}
			r.readField(f)
		}
	}
	if r.err == nil {
		r.completeMessage(m, hasResultCode)
	}
	return m
}

// completeMessage validates a decoded message, and fills in the parts that a body may omit. In particular, it derives the
// result code of a registration response, which Java servers before 2.0 do not set.
func (r *reader) completeMessage(m protocol.Message, hasResultCode bool) {
	switch m := m.(type) {
	case *protocol.RegisterTMResult:
		deriveResultCode(&m.Result, m.Identified, hasResultCode)
	case *protocol.RegisterRMResult:
		deriveResultCode(&m.Result, m.Identified, hasResultCode)
	case *protocol.UnregisterRMResult:
		deriveResultCode(&m.Result, m.Identified, hasResultCode)
	case *protocol.Merged:
		r.checkIDs(len(m.IDs), len(m.Messages), true /* optional */)
		m.Messages = emptyIfNil(m.Messages)
	case *protocol.MergedResult:
		m.Messages = emptyIfNil(m.Messages)
	case *protocol.BatchResult:
		r.checkIDs(len(m.IDs), len(m.Messages), false /* optional */)
		m.Messages = emptyIfNil(m.Messages)
	}
}

// deriveResultCode marks an accepted registration as successful if the body had no result code.
func deriveResultCode(r *protocol.Result, identified, hasResultCode bool) {
	if identified && !hasResultCode {
		r.Code = protocol.ResultSuccess
	}
}

func emptyIfNil(messages []protocol.Message) []protocol.Message {
	if messages == nil {
		return []protocol.Message{}
	}
	return messages
}

// checkIDs fails unless a merged message has one request id for each message. If optional is true, it may also have no
// ids at all.
func (r *reader) checkIDs(ids, messages int, optional bool) {
	omitted := optional && ids == 0
	if ids != messages && !omitted {
		r.fail(codec.ErrInvalid, "%d ids for %d messages", ids, messages)
	}
}

func findField(fields []field, name string) (field, bool) {
	for _, f := range fields {
		if f.name == name {
			return f, true
		}
	}
	return field{}, false
}

func (r *reader) failUnknownClass(class string) {
	r.fail(codec.ErrUnknownType, "class %.120q is not one of the protocol's", class)
}

// readObjectHeader reads the start of an object, including any class definitions before it, and returns the object's class. It
// returns false if the value is null, or on an error.
func (r *reader) readObjectHeader() (classDefinition, bool) {
	for {
		tag := r.nextTag()
		var index int32
		switch {
		case r.err != nil, tag == tagNull:
			return classDefinition{}, false
		case tag == tagClass:
			r.readClassDefinition()
			continue
		case tag == tagObject:
			index = r.readInt(r.nextTag())
		case isShortObject(tag):
			index = int32(tag - shortObject)
		default:
			r.fail(codec.ErrInvalid, "tag %#x where an object belongs", tag)
		}
		if r.err != nil {
			return classDefinition{}, false
		}
		if index < 0 || int(index) >= len(r.classes) {
			r.fail(codec.ErrInvalid, "class %d of %d", index, len(r.classes))
			return classDefinition{}, false
		}
		return r.classes[index], true
	}
}

// isShortObject reports whether tag starts an object and also contains the index of its class.
func isShortObject(tag byte) bool { return tag >= shortObject && tag < shortTypedList }

// isShortTypedList reports whether tag starts a typed list and also contains its length.
func isShortTypedList(tag byte) bool {
	return tag >= shortTypedList && tag <= shortTypedList+maxShortList
}

// isShortUntypedList reports whether tag starts an untyped list and also contains its length.
func isShortUntypedList(tag byte) bool {
	return tag >= shortUntypedList && tag <= shortUntypedList+maxShortList
}

// readClassDefinition reads a class definition. It fails unless the class belongs to the protocol.
func (r *reader) readClassDefinition() {
	d := classDefinition{class: r.readText(r.nextTag())}
	if r.err != nil {
		return
	}
	if !r.isKnownClass(d.class) {
		r.failUnknownClass(d.class)
		return
	}

	fieldCount := r.readInt(r.nextTag())
	if r.err != nil {
		return
	}
	if fieldCount < 1 || fieldCount > maxFields {
		r.fail(codec.ErrTooLong, "a class of %d fields, from 1 to %d are allowed", fieldCount, maxFields)
		return
	}
	for range fieldCount {
		d.fields = append(d.fields, r.readText(r.nextTag()))
		if r.err != nil {
			return
		}
	}

	if len(r.classes) == maxFields {
		r.fail(codec.ErrTooLong, "more than %d classes", maxFields)
		return
	}
	r.classes = append(r.classes, d)
}

// isKnownClass reports whether class is one of the protocol's message classes or enumerations.
func (r *reader) isKnownClass(class string) bool {
	if newMessage(class, r.names) != nil {
		return true
	}
	name, ok := strings.CutPrefix(class, r.names.String()+".core.")
	if !ok {
		return false
	}
	switch name {
	case "model.GlobalStatus", "model.BranchStatus", "model.BranchType",
		"exception.TransactionExceptionCode", "protocol.ResultCode":
		return true
	}
	return false
}

// readField reads the value of the field f. A null leaves the field at its zero value.
func (r *reader) readField(f field) {
	if e, ok := enumOf(f.value); ok {
		r.readEnum(f.name, e)
		return
	}
	tag := r.nextTag()
	if r.err != nil {
		return
	}
	if tag == tagNull {
		return
	}
	switch v := f.value.(type) {
	case *string:
		*v = r.readText(tag)
	case *bool:
		*v = tag == tagTrue
		if tag != tagTrue && tag != tagFalse {
			r.fail(codec.ErrInvalid, "tag %#x where a truth value belongs", tag)
		}
	case *int16:
		n := r.readInt(tag)
		if n < math.MinInt16 || n > math.MaxInt16 {
			r.fail(codec.ErrInvalid, "field %s is %d, beyond 16 bits", f.name, n)
		}
		*v = int16(n)
	case *int32:
		*v = r.readInt(tag)
	case *int64:
		*v = r.readLong(tag)
	case *[]int32:
		*v = r.readIDs(tag)
	case messageList:
		*v.messages = r.readMessages(tag)
	}
}

// readEnum reads an enumeration value, or a back-reference to an earlier value. A null global status is decoded as
// protocol.StatusNone.
func (r *reader) readEnum(name string, e enum) {
	var constant classDefinition
	tag := r.peekTag()
	switch {
	case r.err != nil:
		return
	case tag == tagNull:
		r.nextTag()
		if name == "globalStatus" {
			e.set(int(protocol.StatusNone))
		}
		return
	case tag == tagRef:
		r.nextTag()
		constant = r.readRef()
	default:
		constant = r.readEnumObject()
	}
	if r.err != nil {
		return
	}
	v := -1
	if constant.class == r.names.String()+".core."+e.class {
		v = e.valueOf(constant.fields[0])
	}
	if v < 0 {
		r.fail(codec.ErrInvalid, "field %s is %.60q of class %.120q; is the peer newer than Seata %s?",
			name, constant.fields[0], constant.class, protocol.SeataVersion)
		return
	}
	e.set(v)
}

// readEnumObject reads an enumeration value, which is an object with the single field "name". It returns the value in the
// form that r.refs uses.
func (r *reader) readEnumObject() classDefinition {
	d, ok := r.readObjectHeader()
	if !ok {
		r.fail(codec.ErrInvalid, "no value of an enumeration")
		return classDefinition{}
	}
	isMessage := newMessage(d.class, r.names) != nil
	hasOnlyName := len(d.fields) == 1 && d.fields[0] == "name"
	if isMessage || !hasOnlyName {
		r.fail(codec.ErrInvalid, "class %.120q is no enumeration", d.class)
		return classDefinition{}
	}
	value := classDefinition{class: d.class, fields: []string{r.readText(r.nextTag())}}
	r.addRef(value)
	return value
}

// addRef records an object or a list as a possible target of back-references.
func (r *reader) addRef(d classDefinition) {
	if len(r.refs) == maxRefs {
		r.fail(codec.ErrTooLong, "more than %d objects and lists", maxRefs)
		return
	}
	r.refs = append(r.refs, d)
}

// readRef reads a back-reference and returns its target. The target must be an enumeration value, because no other object
// occurs twice in a valid body.
func (r *reader) readRef() classDefinition {
	n := r.readInt(r.nextTag())
	if r.err != nil {
		return classDefinition{}
	}
	if n < 0 || int(n) >= len(r.refs) || r.refs[n].class == "" {
		r.fail(codec.ErrInvalid, "a reference to %d, where no value of an enumeration was", n)
		return classDefinition{}
	}
	return r.refs[n]
}

// readListHeader reads the header of a list and returns the number of elements. Each element takes at least one byte, so a count
// above the number of remaining bytes is refused.
func (r *reader) readListHeader(tag byte) int {
	var n int32
	switch {
	case isShortUntypedList(tag):
		n = int32(tag - shortUntypedList)
	case tag == tagUntypedList:
		n = r.readInt(r.nextTag())
	case isShortTypedList(tag):
		r.readListType()
		n = int32(tag - shortTypedList)
	case tag == tagTypedList:
		r.readListType()
		n = r.readInt(r.nextTag())
	default:
		r.fail(codec.ErrInvalid, "tag %#x where a list belongs", tag)
	}
	if r.err != nil {
		return 0
	}
	remaining := len(r.b) - r.pos
	if n < 0 || n > MaxMerged || int(n) > remaining {
		r.fail(codec.ErrTooLong, "%d elements announced in %d bytes, at most %d are allowed", n, remaining, MaxMerged)
		return 0
	}
	r.addRef(classDefinition{})
	return int(n)
}

// readListType reads the type of a list, which must be a class in java.util or an array of the protocol's messages. The
// type does not affect how the elements are decoded.
func (r *reader) readListType() {
	tag := r.peekTag()
	if isInt(tag) { // the index of an earlier type
		n := r.readInt(r.nextTag())
		if r.err == nil && (n < 0 || int(n) >= len(r.listTypes)) {
			r.fail(codec.ErrInvalid, "type %d of %d", n, len(r.listTypes))
		}
		return
	}
	class := r.readText(r.nextTag())
	allowed := strings.HasPrefix(class, "java.util.") || strings.HasPrefix(class, "["+classPrefix(r.names))
	if r.err == nil && !allowed {
		r.failUnknownClass(class)
	}
	r.listTypes = append(r.listTypes, class)
}

func (r *reader) readIDs(tag byte) []int32 {
	var ids []int32
	for range r.readListHeader(tag) {
		ids = append(ids, r.readInt(r.nextTag()))
		if r.err != nil {
			return nil
		}
	}
	return ids
}

func (r *reader) readMessages(tag byte) []protocol.Message {
	if r.inMerged {
		r.fail(codec.ErrNested, "at most one level is allowed")
		return nil
	}
	r.inMerged = true
	var all []protocol.Message
	for range r.readListHeader(tag) {
		m := r.readMessage()
		if r.err != nil {
			return nil
		}
		if m == nil {
			r.fail(codec.ErrInvalid, "a null among the merged messages")
			return nil
		}
		all = append(all, m)
	}
	return all
}

// skipValue reads and discards the value of a field that this version does not know, or that is always null.
func (r *reader) skipValue(depth int) {
	if depth > maxDepth {
		r.fail(codec.ErrInvalid, "values nest deeper than %d", maxDepth)
		return
	}
	tag := r.peekTag()
	switch {
	case r.err != nil:
	case tag == tagNull, tag == tagTrue, tag == tagFalse:
		r.nextTag()
	case tag == tagRef:
		r.nextTag()
		r.readRef()
	case isInt(tag):
		r.readInt(r.nextTag())
	case isLong(tag):
		r.readLong(r.nextTag())
	case isText(tag):
		r.readText(r.nextTag())
	case tag == tagClass, tag == tagObject, isShortObject(tag):
		// The only objects that can be skipped are enumeration values. Any other
		// object is an error.
		r.readEnumObject()
	case tag == tagTypedList, tag == tagUntypedList, isShortTypedList(tag), isShortUntypedList(tag):
		for range r.readListHeader(r.nextTag()) {
			r.skipValue(depth + 1)
			if r.err != nil {
				return
			}
		}
	default:
		r.fail(codec.ErrInvalid, "tag %#x, which no message of Seata's has", tag)
	}
}

// isInt reports whether tag starts a 32-bit integer in any of the encodings that readInt accepts.
func isInt(tag byte) bool { return tag == tagInt || tag >= 0x80 && tag <= 0xd7 }

// readInt reads a 32-bit integer. In the compact encodings, the tag itself holds the number's highest bits, as its
// distance from the tag that means zero. For example, the single byte 0x91 is 1, and the bytes 0xc9 0x02 are 0x102.
func (r *reader) readInt(tag byte) int32 {
	switch {
	case tag >= 0x80 && tag <= 0xbf: // one byte
		return int32(tag) - 0x90
	case tag >= 0xc0 && tag <= 0xcf: // two bytes
		if p := r.take(1); p != nil {
			return (int32(tag)-0xc8)<<8 + int32(p[0])
		}
	case tag >= 0xd0 && tag <= 0xd7: // three bytes
		if p := r.take(2); p != nil {
			return (int32(tag)-0xd4)<<16 + int32(binary.BigEndian.Uint16(p))
		}
	case tag == tagInt:
		if p := r.take(4); p != nil {
			return int32(binary.BigEndian.Uint32(p))
		}
	default:
		r.fail(codec.ErrInvalid, "tag %#x where an integer belongs", tag)
	}
	return 0
}

// isLong reports whether tag starts a 64-bit integer in any of the encodings that readLong accepts.
func isLong(tag byte) bool {
	isCompact := tag >= 0xd8 || (tag >= 0x38 && tag <= 0x3f)
	return isCompact || tag == tagLong || tag == tagLongOfInt
}

// readLong reads a 64-bit integer. Its compact encodings work as in readInt, but use other tags.
func (r *reader) readLong(tag byte) int64 {
	switch {
	case tag >= 0xd8 && tag <= 0xef: // one byte
		return int64(tag) - 0xe0
	case tag >= 0xf0: // two bytes
		if p := r.take(1); p != nil {
			return (int64(tag)-0xf8)<<8 + int64(p[0])
		}
	case tag >= 0x38 && tag <= 0x3f: // three bytes
		if p := r.take(2); p != nil {
			return (int64(tag)-0x3c)<<16 + int64(binary.BigEndian.Uint16(p))
		}
	case tag == tagLongOfInt:
		if p := r.take(4); p != nil {
			return int64(int32(binary.BigEndian.Uint32(p)))
		}
	case tag == tagLong:
		if p := r.take(8); p != nil {
			return int64(binary.BigEndian.Uint64(p))
		}
	default:
		r.fail(codec.ErrInvalid, "tag %#x where a long integer belongs", tag)
	}
	return 0
}

func isText(tag byte) bool {
	return tag <= maxShortString || isMidString(tag) || tag == tagString || tag == tagChunk
}

// isMidString reports whether tag starts a string with a two-byte header. The tag holds the length's two highest
// bits.
func isMidString(tag byte) bool { return tag >= midString && tag <= midString+(maxMidString>>8) }

// readText reads a string. A long string is split into chunks, which are followed by a final part. A short string has only
// the final part.
func (r *reader) readText(tag byte) string {
	if tag != tagChunk {
		return r.readTextPart(tag)
	}
	var b strings.Builder
	for tag == tagChunk { // an error ends the loop, because nextTag then returns tagNull
		b.WriteString(r.readTextPart(tag))
		tag = r.nextTag()
	}
	b.WriteString(r.readTextPart(tag))
	return b.String()
}

// readTextPart reads one chunk of a string, or its final part.
func (r *reader) readTextPart(tag byte) string {
	n := 0 // the length in UTF-16 code units, each of which takes at least one byte
	switch {
	case r.err != nil:
	case tag <= maxShortString:
		n = int(tag)
	case isMidString(tag):
		if p := r.take(1); p != nil {
			n = int(tag-midString)<<8 | int(p[0])
		}
	case tag == tagString || tag == tagChunk:
		if p := r.take(2); p != nil {
			n = int(binary.BigEndian.Uint16(p))
		}
	default:
		r.fail(codec.ErrInvalid, "tag %#x where a text belongs", tag)
	}
	if r.err != nil {
		return ""
	}
	if n > len(r.b)-r.pos {
		r.fail(codec.ErrTruncated, "a text of %d characters, %d bytes remain", n, len(r.b)-r.pos)
		return ""
	}
	if isASCII(r.b[r.pos : r.pos+n]) {
		return string(r.take(n))
	}
	var b strings.Builder
	r.readCodeUnits(&b, n)
	return b.String()
}

func isASCII(b []byte) bool {
	for _, c := range b {
		if c >= utf8.RuneSelf {
			return false
		}
	}
	return true
}

// readCodeUnits reads n UTF-16 code units, each encoded separately in UTF-8, and writes the characters to b.
func (r *reader) readCodeUnits(b *strings.Builder, n int) {
	for n > 0 {
		c := r.readCodeUnit()
		n--
		if r.err != nil {
			return
		}
		if utf16.IsSurrogate(c) { // the next code unit must be the other half of the pair
			if n == 0 {
				r.fail(codec.ErrInvalid, "half a character")
				return
			}
			c = utf16.DecodeRune(c, r.readCodeUnit())
			n--
			if r.err != nil {
				return
			}
			if c == utf8.RuneError {
				r.fail(codec.ErrInvalid, "half a character")
				return
			}
		}
		b.WriteRune(c)
	}
}

// readCodeUnit reads one UTF-16 code unit: a character up to U+FFFF, or half of a surrogate pair.
func (r *reader) readCodeUnit() rune {
	first := r.nextTag()
	switch {
	case r.err != nil:
	case first < 0x80: // 0xxxxxxx
		return rune(first)
	case first&0xe0 == 0xc0: // 110xxxxx 10xxxxxx
		if p := r.take(1); p != nil && p[0]&0xc0 == 0x80 {
			return rune(first&0x1f)<<6 | rune(p[0]&0x3f)
		}
	case first&0xf0 == 0xe0: // 1110xxxx 10xxxxxx 10xxxxxx
		if p := r.take(2); p != nil && p[0]&0xc0 == 0x80 && p[1]&0xc0 == 0x80 {
			return rune(first&0x0f)<<12 | rune(p[0]&0x3f)<<6 | rune(p[1]&0x3f)
		}
	}
	r.fail(codec.ErrInvalid, "a text that is not UTF-8")
	return 0
}
