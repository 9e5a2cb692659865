package codectest

import (
	"math"
	"math/rand/v2"
	"reflect"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// Random generates messages with random contents.
type Random struct {
	*rand.Rand
	// Wide includes the enumeration values that Seata's Protobuf codec lacks. If it
	// is false, only values that every codec supports are generated.
	Wide bool
	// Empty allows optional strings to be empty. The XID and the version are never empty, because Java's seata codec
	// would stop reading the message there.
	Empty bool
}

// Message returns a message with random contents, of any type that Java Seata 2.5.0 knows.
func (r Random) Message() protocol.Message {
	switch r.IntN(12) {
	case 0:
		messages, ids := r.simpleMessages(isRequest)
		return &protocol.Merged{Messages: messages, IDs: ids}
	case 1:
		messages, _ := r.simpleMessages(isTxResult)
		return &protocol.MergedResult{Messages: messages}
	case 2:
		messages, ids := r.simpleMessages(isTxResult)
		return &protocol.BatchResult{Messages: messages, IDs: ids}
	}
	return r.simpleMessage()
}

// isRequest reports whether m is a request, which has an odd type code.
func isRequest(m protocol.Message) bool { return m.TypeCode()%2 == 1 }

// isTxResult reports whether m is a response about a transaction. These have the even type codes below TypeMerged.
func isTxResult(m protocol.Message) bool {
	return m.TypeCode()%2 == 0 && m.TypeCode() < protocol.TypeMerged
}

// simpleMessage returns a random message that contains no other messages.
func (r Random) simpleMessage() protocol.Message {
	for {
		all := EveryMessage()
		m := all[r.IntN(len(all))]
		if m.TypeCode() == protocol.TypeUnregisterRM {
			continue // this type is newer than Seata 2.5.0
		}
		r.fill(reflect.ValueOf(m).Elem(), "")
		return m
	}
}

// simpleMessages returns between one and twelve random messages for which fits returns true, and a random id for each.
func (r Random) simpleMessages(fits func(protocol.Message) bool) (messages []protocol.Message, ids []int32) {
	for range 1 + r.IntN(12) {
		m := r.simpleMessage()
		for !fits(m) {
			m = r.simpleMessage()
		}
		messages = append(messages, m)
		ids = append(ids, r.number())
	}
	return messages, ids
}

// fill sets v to a random value. fieldName is the name of the struct field that v belongs to.
func (r Random) fill(v reflect.Value, fieldName string) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			r.fill(v.Field(i), v.Type().Field(i).Name)
		}
		if result, ok := v.Addr().Interface().(*protocol.Result); ok && result.Code == protocol.ResultSuccess {
			result.Message = "" // the seata codec sends no message with a success
		}
	case reflect.String:
		long := fieldName == "LockKey" || fieldName == "ApplicationData" || fieldName == "ResourceIDs"
		mayBeEmpty := long || fieldName == "ExtraData" || fieldName == "Message" || fieldName == "Name"
		v.SetString(r.text(long, mayBeEmpty))
	case reflect.Bool:
		v.SetBool(r.IntN(2) == 0)
	case reflect.Uint8:
		v.SetUint(uint64(r.IntN(2)))
	case reflect.Int8:
		v.SetInt(r.enum(v))
	case reflect.Int16:
		v.SetInt(int64(int16(r.number())))
	case reflect.Int32:
		v.SetInt(int64(r.number()))
	default:
		// An int64. Each half comes from number, so that small values and boundary
		// values occur.
		high := int64(r.number()) << 32
		low := int64(r.number()) >> r.IntN(63)
		v.SetInt(high ^ low)
	}
}

// enum returns a random value of v's enumeration type.
func (r Random) enum(v reflect.Value) int64 {
	if _, ok := v.Interface().(protocol.BranchStatus); ok && !r.Wide {
		return 1 + r.Int64N(highestCommon(v)) // Java's protobuf codec fails on a report of Unknown
	}
	if _, ok := v.Interface().(protocol.ExceptionCode); ok && !r.Wide {
		if r.IntN(4) == 0 {
			return int64(protocol.ExceptionUnknown)
		}
		lowest := int64(protocol.ExceptionLockKeyConflict)
		code := lowest + r.Int64N(highestCommon(v)-lowest+1)
		if code == int64(protocol.ExceptionFailedLockGlobalTransaction) {
			code++ // Java's protobuf codec fails on this code
		}
		return code
	}
	if r.Wide {
		return r.Int64N(highestInJava(v) + 1)
	}
	return r.Int64N(highestCommon(v) + 1)
}

// highestInJava returns the highest value of v's enumeration type in Java Seata 2.5.0.
func highestInJava(v reflect.Value) int64 {
	switch v.Interface().(type) {
	case protocol.GlobalStatus:
		return int64(protocol.StatusStopRollbackOrRollbackRetry)
	case protocol.BranchStatus:
		return int64(protocol.BranchStopRetry)
	case protocol.BranchType:
		return int64(protocol.TypeSagaAnnotation)
	}
	return int64(protocol.ExceptionBroken)
}

// number returns a random int32 of any magnitude. It favours small values and boundary values.
func (r Random) number() int32 {
	switch r.IntN(4) {
	case 0:
		return int32(r.IntN(64) - 32)
	case 1:
		boundaries := [...]int32{0, math.MaxInt32, math.MinInt32, -2048, 2047, -262144, 262143, 127, 128}
		return boundaries[r.IntN(len(boundaries))]
	}
	return int32(r.Uint32()) >> r.IntN(31)
}

// text returns a random string. The string fits a field with a two-byte length, unless long is set; then it may be far
// longer.
func (r Random) text(long, mayBeEmpty bool) string {
	n := 1 + r.IntN(40)
	switch r.IntN(40) {
	case 0:
		n = 1000 + r.IntN(60)
	case 1:
		n = 5000
		if long {
			n = 30_000 + r.IntN(50_000)
		}
	case 2, 3, 4, 5:
		if r.Empty && mayBeEmpty {
			n = 0
		}
	}

	if r.IntN(8) > 0 { // most strings are plain ASCII
		const ascii = "jdbc:mysql://127.0.0.1/db"
		return strings.Repeat(ascii, n/len(ascii)+1)[:n]
	}
	unusual := []rune("a\x00é桥\ufffd\uffff😀𝄞;:^,")
	var b strings.Builder
	for range n {
		b.WriteRune(unusual[r.IntN(len(unusual))])
	}
	return b.String()
}
