package javaerror

import (
	"encoding/binary"
	"strings"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/saga/machine"
)

// The constants of Java's serialization protocol.
const (
	// javaMagic begins every stream.
	javaMagic = "\xac\xed\x00\x05"
	// baseHandle is the handle of the first value in a stream. Later parts of the stream refer to values by their
	// handles.
	baseHandle = 0x7e0000

	// The type codes (TC_…), each of which says what kind of value follows.
	tcNull       = 0x70
	tcReference  = 0x71
	tcClassDesc  = 0x72
	tcObject     = 0x73
	tcString     = 0x74
	tcArray      = 0x75
	tcClass      = 0x76
	tcBlock      = 0x77
	tcEndBlock   = 0x78
	tcBlockLong  = 0x7a
	tcLongString = 0x7c
	tcEnum       = 0x7e

	// The flags of a class (SC_…). scWriteMethod means that the class writes custom data after its fields.
	scWriteMethod  = 0x01
	scSerializable = 0x02
)

// markerMethod and markerFile are the method name and file name that mark a stack frame as written by Encode. The
// declaring class of that frame is one of the Failure's class names.
const markerMethod, markerFile = "isA", "qiao"

// javaWriter builds a stream in Java's serialization format.
type javaWriter struct{ b []byte }

func (w *javaWriter) bytes(bs ...byte) { w.b = append(w.b, bs...) }
func (w *javaWriter) u16(n int)        { w.b = binary.BigEndian.AppendUint16(w.b, uint16(n)) }
func (w *javaWriter) u32(n int)        { w.b = binary.BigEndian.AppendUint32(w.b, uint32(n)) }
func (w *javaWriter) u64(n uint64)     { w.b = binary.BigEndian.AppendUint64(w.b, n) }

// utf writes a string that is already encoded, preceded by its length in two bytes.
func (w *javaWriter) utf(s string) {
	w.u16(len(s))
	w.b = append(w.b, s...)
}

// stringObject writes a java.lang.String object.
func (w *javaWriter) stringObject(s string) {
	s = toModifiedUTF8(s)
	if len(s) > 0xffff {
		w.bytes(tcLongString)
		w.u64(uint64(len(s)))
		w.b = append(w.b, s...)
		return
	}
	w.bytes(tcString)
	w.utf(s)
}

// toModifiedUTF8 encodes a text in Java's modified UTF-8, with surrogate pairs and a two-byte NUL.
func toModifiedUTF8(s string) string {
	if !strings.ContainsFunc(s, func(r rune) bool { return r == 0 || r > 0xffff || r == utf8.RuneError }) {
		return s
	}
	var b strings.Builder
	for _, r := range s {
		switch {
		case r == 0:
			b.WriteString("\xc0\x80")
		case r > 0xffff:
			// Write a surrogate pair. Each half takes three bytes.
			high := firstHighSurrogate + (r-firstPaired)>>10
			low := firstLowSurrogate + (r-firstPaired)&0x3ff
			for _, half := range []rune{high, low} {
				b.Write([]byte{0xe0 | byte(half>>12), 0x80 | byte(half>>6&0x3f), 0x80 | byte(half&0x3f)})
			}
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}

// class writes a class descriptor, without its superclass. version is the class's
// serialVersionUID. Each field is given as a type code and a name, such as "I
// lineNumber". An object or array also has its class, as in "L cause
// Ljava/lang/Throwable;".
func (w *javaWriter) class(name string, version uint64, flags byte, fields ...string) {
	w.bytes(tcClassDesc)
	w.utf(name)
	w.u64(version)
	w.bytes(flags)
	w.u16(len(fields))
	for _, f := range fields {
		kind, rest, _ := strings.Cut(f, " ")
		w.bytes(kind[0])
		fieldName, class, _ := strings.Cut(rest, " ")
		w.utf(fieldName)
		if class != "" {
			w.stringObject(class)
		}
	}
	w.bytes(tcEndBlock)
}

// javaStringType is the type name of java.lang.String in a class descriptor.
const javaStringType = "Ljava/lang/String;"

// Encode serializes f as a java.lang.RuntimeException, or returns nil if f is nil.
// Seata's saga tables store errors in that format. A RuntimeException has no fields
// for the rest of f, so Encode puts the rest into a made-up stack trace. Each class
// name of f becomes a stack frame. The frame's line number encodes f.Network
// (whether the call may have reached its service) and f.Expired (whether the saga
// has timed out).
func Encode(f *machine.Failure) []byte {
	if f == nil {
		return nil
	}
	w := &javaWriter{}
	w.head()
	w.stringObject(f.Message)
	names := append([]string{f.Class}, f.Also...)
	w.arrayHead(len(names))
	for i, name := range names {
		w.frameHead(i == 0 /* first */)
		line := int(f.Network) + 1
		if f.Expired {
			line += expiredLine
		}
		w.u32(line)
		w.stringObject(name)
		w.stringObject(markerFile)
		w.stringObject(markerMethod)
	}
	w.bytes(tcNull)     // no suppressed exceptions
	w.bytes(tcEndBlock) // ends the data of Throwable's writeObject method
	return w.b
}

// expiredLine is added to the line number of each stack frame if Failure.Expired is set.
const expiredLine = 100

// head writes the stream's header, the class descriptors of the exception, and its cause, which is null.
func (w *javaWriter) head() {
	w.b = append(w.b, javaMagic...)
	w.bytes(tcObject)
	w.class("java.lang.RuntimeException", 0x9e5f06470a3483e5, scSerializable)
	w.class("java.lang.Exception", 0xd0fd1f3e1a3b1cc4, scSerializable)
	w.class("java.lang.Throwable", 0xd5c635273977b8cb, scSerializable|scWriteMethod,
		"L cause Ljava/lang/Throwable;", "L detailMessage "+javaStringType,
		"[ stackTrace [Ljava/lang/StackTraceElement;", "L suppressedExceptions Ljava/util/List;")
	w.bytes(tcNull, tcNull) // no superclass, and no cause
}

// arrayHead writes the start of the stack trace, an array of n frames.
func (w *javaWriter) arrayHead(n int) {
	w.bytes(tcArray)
	w.class("[Ljava.lang.StackTraceElement;", 0x02462a3c3cfd2239, scSerializable)
	w.bytes(tcNull)
	w.u32(n)
}

// frameHead writes the start of a stack frame, up to its fields. The first frame includes the class descriptor of
// StackTraceElement, and later frames refer to that descriptor by its handle.
//
// The handle is 11 because eleven values precede the descriptor: the exception's three classes, the four type names of
// Throwable's fields, the exception, its message, the array's class and the array.
func (w *javaWriter) frameHead(first bool) {
	w.bytes(tcObject)
	if !first {
		w.bytes(tcReference)
		w.u32(baseHandle + 11)
		return
	}
	w.class("java.lang.StackTraceElement", 0x6109c59a2636dd85, scSerializable,
		"I lineNumber", "L declaringClass "+javaStringType, "L fileName "+javaStringType, "L methodName "+javaStringType)
	w.bytes(tcNull)
}
