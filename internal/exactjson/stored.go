package exactjson

import (
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"slices"
)

// This file has the rule for every value that Qiao stores for an application, such as the argument of a TCC action or the
// result of a saga's step: the value comes back equal, or there is an error. Encode applies the rule when the value is
// stored, and Decode when it is read, possibly by a build with different types.

// Encode returns the JSON of v, or an error that names a field if [Decode] would not return an equal T. See comparer for
// the meaning of "equal".
func Encode[T any](v T) ([]byte, error) { return encode(reflect.ValueOf(&v).Elem()) }

// EncodeDynamic is like [Encode], for a value that will be decoded as its dynamic type.
func EncodeDynamic(v any) ([]byte, error) {
	if v == nil {
		return Encode(v)
	}
	return encode(addressable(reflect.ValueOf(v)))
}

// encode implements Encode for an addressable value.
func encode(v reflect.Value) ([]byte, error) {
	data, err := encodeAs(v.Interface(), v)
	if err == nil {
		return data, nil
	}
	// A MarshalJSON method with a pointer receiver, such as that of big.Int, is called only through a pointer.
	if data, pointerErr := encodeAs(v.Addr().Interface(), v); pointerErr == nil {
		return data, nil
	}
	return nil, unstorable(v.Type(), err)
}

// encodeAs encodes form, and checks that the JSON decodes to want.
func encodeAs(form any, want reflect.Value) ([]byte, error) {
	data, err := Marshal(form)
	if err != nil {
		return nil, err
	}
	got := reflect.New(want.Type())
	if err := Unmarshal(data, got.Interface()); err != nil {
		return nil, err
	}
	if err := newComparer(false /* exporting */).compare(want, got.Elem()); err != nil {
		return nil, err
	}
	return data, Diff(data, got.Interface()).Loss()
}

// Export is like [Encode], for a value whose receiver chooses its own type, such as a signal. It requires only that the
// JSON has all the data of v. So an any may hold a value of every type, and a MarshalJSON method needs no counterpart.
func Export(v any) ([]byte, error) {
	data, err := Marshal(v)
	if err == nil && v != nil {
		err = checkExported(reflect.ValueOf(v))
	}
	if err != nil {
		return nil, unstorable(reflect.TypeOf(v), err)
	}
	return data, nil
}

// checkExported returns an error if the JSON of v lacks some of its data.
func checkExported(v reflect.Value) error {
	data, err := Marshal(v.Interface())
	if err != nil {
		return err
	}
	got := reflect.New(v.Type())
	if Unmarshal(data, got.Interface()) != nil {
		// The receiver's type may be able to decode it. A comparison of v with itself still finds unexported fields.
		got.Elem().Set(v)
	}
	return newComparer(true /* exporting */).compare(v, got.Elem())
}

// CheckType returns an error if t has a field that JSON cannot hold. Call it before work whose result is to be stored.
// [Encode] can still refuse a value of t, for example because of the content of an any.
func CheckType(t reflect.Type) error {
	if err := checkType(t, map[reflect.Type]bool{}); err != nil {
		return unstorable(t, err)
	}
	return nil
}

func checkType(t reflect.Type, seen map[reflect.Type]bool) error {
	if seen[t] || hasCustomJSON(t) || t == reflect.TypeFor[url.Userinfo]() { // Few URLs have one, and Encode refuses those.
		return nil
	}
	seen[t] = true

	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return checkType(t.Elem(), seen)
	case reflect.Struct:
		for _, f := range dataFields(t) {
			if isHidden(f) {
				return inField(f.Name, errUnexported)
			}
			if err := checkType(f.Type, seen); err != nil {
				return inField(f.Name, err)
			}
		}
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return fmt.Errorf(`JSON cannot hold a %v; tag the field json:"-" if it is not needed later`, t)
	}
	return nil
}

func unstorable(t reflect.Type, reason error) error {
	return fmt.Errorf("a value of type %v cannot be stored as JSON: %w", t, reason)
}

// Decode decodes the result of [Encode]. It fails as [Difference.Loss] does if the type has changed since. optional is
// the result of [OptionalFields] that was stored with data, or "".
func Decode(data []byte, optional string, into any) error {
	if err := Unmarshal(data, into); err != nil {
		return err
	}
	return Diff(data, into).WithoutOptional(optional).Loss()
}

// DecodeForeign is like [Decode], for an object that was encoded from other types, such as a Java class. The receiver may
// read only a part of it, and Java omits null fields. So it reports only a top-level member that looks renamed.
func DecodeForeign(data []byte, into any) error {
	if err := Unmarshal(data, into); err != nil {
		return err
	}
	d := Diff(data, into)
	d.Unread = slices.DeleteFunc(d.Unread, func(m Member) bool { return m.Parent != "" })
	if d.LooksRenamed() {
		return d.renamedError()
	}
	return nil
}

// ErrLoss matches the errors of [Difference.Loss].
var ErrLoss = errors.New("this build would misread the stored value")

// Loss returns an error if the decoded value must not be used: a number has changed, or a field was renamed or moved. A
// rename shows as data that no field reads, together with a field that gets no data. Either of the two alone is only a
// removed or an added field.
func (d Difference) Loss() error {
	switch {
	case len(d.Unread) > 0 && len(d.Unset) > 0 && !d.MayBeWriteOnly():
		return d.renamedError()
	case len(d.Altered) > 0:
		return fmt.Errorf("%w: the type cannot hold the value of %q", ErrLoss, d.Altered)
	}
	return nil
}

func (d Difference) renamedError() error {
	return fmt.Errorf("%w: it has %q, which the type does not read, and lacks %q", ErrLoss, d.Unread, d.Unset)
}
