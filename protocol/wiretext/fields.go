package wiretext

import (
	"fmt"
	"iter"
	"math"
	"reflect"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// displayNames maps Go field names in package protocol to the names that are displayed, which follow Seata's. Fields
// that are not listed use their Go name in lower camel case, except for the fields in namesByType.
var displayNames = map[string]string{
	"XID":           "xid",
	"IDs":           "msgIds",
	"Code":          "resultCode",
	"Message":       "msg",
	"Exception":     "transactionExceptionCode",
	"Group":         "txServiceGroup",
	"TimeoutMillis": "timeoutMs",
}

// namesByType gives the displayed names of the fields called Type and Status, which are named after the type of their
// value.
var namesByType = map[reflect.Type]string{
	reflect.TypeFor[protocol.BranchType]():   "branchType",
	reflect.TypeFor[protocol.BranchStatus](): "branchStatus",
	reflect.TypeFor[protocol.GlobalStatus](): "globalStatus",
}

// nameOf returns the displayed name of a message's field.
func nameOf(f reflect.StructField) string {
	if name, ok := namesByType[f.Type]; ok {
		return name
	}
	if name, ok := displayNames[f.Name]; ok {
		return name
	}
	name := strings.ToLower(f.Name[:1]) + f.Name[1:]
	name = strings.Replace(name, "IDs", "Ids", 1)
	return strings.Replace(name, "ID", "Id", 1)
}

// fields iterates over the names and values of a message's fields. The fields of an embedded struct appear in place of
// that struct.
func fields(m protocol.Message) iter.Seq2[string, reflect.Value] {
	return func(yield func(string, reflect.Value) bool) {
		yieldFields(reflect.ValueOf(m).Elem(), yield)
	}
}

// yieldFields calls yield for each field of the struct v, including the fields of embedded structs. It returns false if
// yield has stopped the iteration.
func yieldFields(v reflect.Value, yield func(string, reflect.Value) bool) bool {
	for i := range v.NumField() {
		field := v.Type().Field(i)
		if field.Anonymous {
			if !yieldFields(v.Field(i), yield) {
				return false
			}
			continue
		}
		if !yield(nameOf(field), v.Field(i)) {
			return false
		}
	}
	return true
}

// isMessageList reports whether the field holds messages.
func isMessageList(v reflect.Value) bool { return v.Type() == reflect.TypeFor[[]protocol.Message]() }

// nameOfValue returns the name of an enumeration value from package protocol. It returns "" if v is not an enumeration,
// or if the value has no name.
func nameOfValue(v reflect.Value) string {
	s, ok := v.Interface().(fmt.Stringer)
	if !ok {
		return ""
	}
	name := s.String()
	if _, err := strconv.Atoi(name); err == nil { // String returns the number of a value that has no name
		return ""
	}
	return name
}

// setByName sets the enumeration v to the value with the given name, in any letter case.
func setByName(v reflect.Value, name string) error {
	if _, ok := v.Interface().(fmt.Stringer); !ok {
		return fmt.Errorf("%q is no number", name)
	}
	// An enumeration has no list of its values, so try each small number in turn.
	validNames := make([]string, 0, 32)
	probe := reflect.New(v.Type()).Elem()
	for n := range math.MaxInt8 {
		setNumber(probe, int64(n))
		probeName := nameOfValue(probe)
		if probeName == "" {
			continue
		}
		if strings.EqualFold(probeName, name) {
			v.Set(probe)
			return nil
		}
		validNames = append(validNames, probeName)
	}
	return fmt.Errorf("%q is none of %s, nor a number", name, strings.Join(validNames, ", "))
}

// setNumber sets an integer of any size, and reports whether n fits.
func setNumber(v reflect.Value, n int64) bool {
	if v.CanUint() {
		if n < 0 || v.OverflowUint(uint64(n)) {
			return false
		}
		v.SetUint(uint64(n))
		return true
	}
	if v.OverflowInt(n) {
		return false
	}
	v.SetInt(n)
	return true
}

// typeByName parses a message type, which is either a name in any letter case or a number.
func typeByName(name string) (protocol.TypeCode, error) {
	if n, err := strconv.ParseInt(name, 10, 16); err == nil {
		return protocol.TypeCode(n), nil
	}
	for code := range protocol.TypeCode(math.MaxInt8) {
		if strings.EqualFold(code.String(), name) {
			return code, nil
		}
	}
	return 0, fmt.Errorf("there is no message type %q", name)
}

// newMessage returns an empty message of the type.
func newMessage(code protocol.TypeCode) (protocol.Message, error) {
	if code == protocol.TypeHeartbeat {
		return new(protocol.Heartbeat), nil
	}
	if m := protocol.New(code); m != nil {
		return m, nil
	}
	return nil, fmt.Errorf("there is no message of type %v", code)
}
