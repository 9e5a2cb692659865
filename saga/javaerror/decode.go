package javaerror

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/saga/machine"
)

// This file reads an exception in Java's serialization format
// (java.io.ObjectOutputStream), in which Seata's saga tables store errors. Encode
// writes a machine.Failure as a RuntimeException with made-up stack frames, one for
// each of the Failure's class names. These frames have the method name markerMethod
// and the file name markerFile.

// Decode parses an exception that Encode or a Java engine has written. It returns nil for empty input, and a Failure of
// the class "unreadable" if the input cannot be parsed.
func Decode(b []byte) *machine.Failure {
	if len(b) == 0 {
		return nil
	}
	f, err := readFailure(b)
	if err != nil {
		return &machine.Failure{Class: "unreadable", Message: fmt.Sprintf("an error of %d bytes that cannot be read: %v", len(b), err)}
	}
	return f
}

func readFailure(b []byte) (*machine.Failure, error) {
	rest, ok := strings.CutPrefix(string(b), javaMagic)
	if !ok {
		return nil, errNoException
	}
	r := &javaReader{unread: []byte(rest)}
	v := r.content(0)
	if r.err != nil {
		return nil, r.err
	}
	o, ok := v.(*javaObject)
	if !ok || o.class == nil {
		return nil, errNoException
	}
	f := &machine.Failure{Class: o.class.name}
	for c := o.class.super; c != nil; c = c.super {
		f.Also = append(f.Also, c.name)
	}
	f.Message, _ = o.fields["detailMessage"].(string)
	frames, _ := o.fields["stackTrace"].([]any)
	restoreFromFrames(f, frames)
	return f, nil
}

var errNoException = errors.New("it is no serialized Java exception")

// restoreFromFrames restores the class names of f from the stack frames that Encode
// has written. It also restores f.Network (whether the call may have reached its
// service) and f.Expired (whether the saga has timed out). It leaves f unchanged if
// the frames are a real Java stack trace.
func restoreFromFrames(f *machine.Failure, frames []any) {
	for i, v := range frames {
		frame, _ := v.(*javaObject)
		if frame == nil || frame.fields["methodName"] != markerMethod || frame.fields["fileName"] != markerFile {
			return
		}
		name, _ := frame.fields["declaringClass"].(string)
		line, _ := frame.fields["lineNumber"].(int64)
		if i > 0 {
			f.Also = append(f.Also, name)
			continue
		}
		// The first frame holds the main class. Its line number is Network + 1, plus expiredLine if Expired is set.
		f.Class = name
		f.Also = nil
		f.Expired = line > expiredLine
		f.Network = machine.Network(max(line-1, 0) % expiredLine)
	}
}

// javaObject is a deserialized Java object. fields holds the fields of its class and of all its superclasses.
type javaObject struct {
	class  *classDescriptor
	fields map[string]any
}

// classDescriptor is a class descriptor of Java's serialization protocol. super is the descriptor of the superclass.
type classDescriptor struct {
	name   string
	flags  byte
	fields []javaField
	super  *classDescriptor
}

// javaField describes a field of a class. typeCode is its Java type code, such as 'I' for int or 'L' for an object.
type javaField struct {
	typeCode byte
	name     string
}

// javaReader parses Java's serialization protocol. It supports every exception that contains no Externalizable object.
// It is safe on arbitrary input: it checks every length, and the size of its output is bounded by the size of its
// input.
type javaReader struct {
	unread []byte
	// handles holds the values read so far, to which later parts of the stream refer by number.
	handles []any
	// err is the first error. Once it is set, reads return zeros.
	err error
}

// maxJavaDepth limits the nesting of objects and the depth of a class hierarchy.
const maxJavaDepth = 200

// fail records an error, unless an earlier error is already recorded.
func (r *javaReader) fail(format string, args ...any) {
	if r.err == nil {
		r.err = fmt.Errorf(format, args...)
	}
}

// take consumes and returns the next n bytes. After an error it returns up to 8 zero bytes, so that callers can decode
// integers without a check.
func (r *javaReader) take(n uint64) []byte {
	if r.err != nil || n > uint64(len(r.unread)) {
		r.fail("it is cut off")
		return make([]byte, min(n, 8))
	}
	part := r.unread[:n]
	r.unread = r.unread[n:]
	return part
}

func (r *javaReader) u8() byte    { return r.take(1)[0] }
func (r *javaReader) u16() uint64 { return uint64(binary.BigEndian.Uint16(r.take(2))) }
func (r *javaReader) u32() uint64 { return uint64(binary.BigEndian.Uint32(r.take(4))) }
func (r *javaReader) u64() uint64 { return binary.BigEndian.Uint64(r.take(8)) }

// utf reads a string that is preceded by its length in two bytes.
func (r *javaReader) utf() string { return fromModifiedUTF8(r.take(r.u16())) }

// assignHandle registers v under the next handle, and returns its index in handles.
func (r *javaReader) assignHandle(v any) int {
	r.handles = append(r.handles, v)
	return len(r.handles) - 1
}

// content reads a value: nil, string, []any, *javaObject or *classDescriptor.
func (r *javaReader) content(depth int) any {
	if depth > maxJavaDepth {
		r.fail("nested more than %d deep", maxJavaDepth)
	}
	if r.err != nil {
		return nil
	}
	switch tag := r.u8(); tag {
	case tcNull:
		return nil
	case tcReference:
		n := r.u32() - baseHandle
		if n >= uint64(len(r.handles)) {
			r.fail("a reference to nothing")
			return nil
		}
		return r.handles[n]
	case tcClassDesc:
		return r.newClassDescriptor(depth)
	case tcString:
		n := r.assignHandle("")
		s := r.utf()
		r.handles[n] = s
		return s
	case tcLongString:
		n := r.assignHandle("")
		s := fromModifiedUTF8(r.take(r.u64()))
		r.handles[n] = s
		return s
	case tcArray:
		return r.array(depth)
	case tcObject:
		return r.object(depth)
	case tcEnum:
		r.class(depth)
		n := r.assignHandle(nil)
		r.handles[n] = r.content(depth + 1)
		return r.handles[n]
	case tcClass:
		c := r.class(depth)
		r.assignHandle(c)
		return c
	default:
		r.fail("the byte %#x begins no value", tag)
	}
	return nil
}

// class reads a value at a position where the protocol requires a class descriptor. It returns nil for any other value.
func (r *javaReader) class(depth int) *classDescriptor {
	c, _ := r.content(depth + 1).(*classDescriptor)
	return c
}

// newClassDescriptor reads the body of a class descriptor, after its type code.
func (r *javaReader) newClassDescriptor(depth int) *classDescriptor {
	c := &classDescriptor{name: r.utf()}
	r.take(8) // the serialVersionUID
	r.assignHandle(c)
	c.flags = r.u8()
	fieldCount := r.u16()
	for range fieldCount {
		if r.err != nil {
			break
		}
		f := javaField{typeCode: r.u8(), name: r.utf()}
		if f.typeCode == 'L' || f.typeCode == '[' {
			r.content(depth + 1) // the type's name
		}
		c.fields = append(c.fields, f)
	}
	r.skipAnnotation(depth)
	c.super = r.class(depth)
	return c
}

// skipAnnotation skips the custom data that a class writes in addition to its fields, up to the end marker.
func (r *javaReader) skipAnnotation(depth int) {
	for r.err == nil {
		if len(r.unread) == 0 {
			r.fail("it is cut off")
			return
		}
		switch r.unread[0] {
		case tcEndBlock:
			r.u8()
			return
		case tcBlock:
			r.u8()
			r.take(uint64(r.u8()))
		case tcBlockLong:
			r.u8()
			r.take(r.u32())
		default:
			r.content(depth + 1)
		}
	}
}

// object reads the body of an object: its class, and the values of its fields.
func (r *javaReader) object(depth int) any {
	o := &javaObject{class: r.class(depth), fields: map[string]any{}}
	r.assignHandle(o)
	var classes []*classDescriptor
	for c := o.class; c != nil; c = c.super {
		if len(classes) > maxJavaDepth {
			r.fail("more than %d classes above each other", maxJavaDepth)
			return nil
		}
		classes = append(classes, c)
	}

	// The stream has the fields of the topmost superclass first.
	for _, c := range slices.Backward(classes) {
		if c.flags&scSerializable == 0 {
			r.fail("an Externalizable, %s", c.name)
			return nil
		}
		for _, f := range c.fields {
			o.fields[f.name] = r.value(f.typeCode, depth)
		}
		if c.flags&scWriteMethod != 0 {
			r.skipAnnotation(depth)
		}
	}
	return o
}

// array reads the body of an array: its class, its length and its elements.
func (r *javaReader) array(depth int) any {
	c := r.class(depth)
	handle := r.assignHandle(nil)
	// The name of an array class is "[" followed by the type code of the elements, as in "[I".
	typeCode := byte('L')
	if c != nil && len(c.name) > 1 {
		typeCode = c.name[1]
	}
	var list []any
	length := r.u32()
	for range length {
		if r.err != nil {
			break
		}
		list = append(list, r.value(typeCode, depth))
	}
	r.handles[handle] = list
	return list
}

// value reads an object's field or an array's element. typeCode is its Java type code, such as 'I' for int.
func (r *javaReader) value(typeCode byte, depth int) any {
	switch typeCode {
	case 'B':
		return int64(int8(r.u8()))
	case 'Z':
		return r.u8() != 0
	case 'C', 'S':
		return int64(int16(r.u16()))
	case 'I':
		return int64(int32(r.u32()))
	case 'J':
		return int64(r.u64())
	case 'F':
		return float64(math.Float32frombits(uint32(r.u32())))
	case 'D':
		return math.Float64frombits(r.u64())
	}
	return r.content(depth + 1)
}

// fromModifiedUTF8 is the inverse of toModifiedUTF8.
func fromModifiedUTF8(b []byte) string {
	if utf8.Valid(b) {
		return string(b)
	}
	var out []rune
	for len(b) > 0 {
		switch {
		case b[0] < 0x80: // one byte: 0xxxxxxx
			out = append(out, rune(b[0]))
			b = b[1:]
		case b[0]>>5 == 0b110 && len(b) >= 2: // two bytes: 110xxxxx 10xxxxxx
			out = append(out, rune(b[0]&0x1f)<<6|rune(b[1]&0x3f))
			b = b[2:]
		case b[0]>>4 == 0b1110 && len(b) >= 3: // three bytes: 1110xxxx 10xxxxxx 10xxxxxx
			out = appendCodeUnit(out, rune(b[0]&0xf)<<12|rune(b[1]&0x3f)<<6|rune(b[2]&0x3f))
			b = b[3:]
		default:
			out = append(out, utf8.RuneError)
			b = b[1:]
		}
	}
	return string(out)
}

// UTF-16 encodes a character from firstPaired upwards as a surrogate pair: a high surrogate followed by a low
// surrogate, each of which carries ten bits.
const (
	firstHighSurrogate = 0xd800
	firstLowSurrogate  = 0xdc00
	endOfSurrogates    = 0xe000
	firstPaired        = 0x10000
)

func isHighSurrogate(r rune) bool { return r >= firstHighSurrogate && r < firstLowSurrogate }
func isLowSurrogate(r rune) bool  { return r >= firstLowSurrogate && r < endOfSurrogates }

// appendCodeUnit appends a UTF-16 code unit to out. If the unit completes a surrogate pair, the character that the pair
// encodes replaces the pair's first half.
func appendCodeUnit(out []rune, unit rune) []rune {
	last := len(out) - 1
	if last >= 0 && isHighSurrogate(out[last]) && isLowSurrogate(unit) {
		out[last] = firstPaired + (out[last]-firstHighSurrogate)<<10 + (unit - firstLowSurrogate)
		return out
	}
	return append(out, unit)
}
