package action

import (
	"reflect"
	"sync"

	"github.com/qiao-tx/qiao/internal/exactjson"
)

// argumentType holds the facts about an argument's type that are too slow to derive for each try.
type argumentType struct {
	encode func(any) ([]byte, error)
	// optional lists the fields that JSON omits when they are empty.
	optional string
}

// argumentTypes maps a reflect.Type to its argumentType.
var argumentTypes sync.Map

func argumentTypeOf(arg any) argumentType {
	t := reflect.TypeOf(arg)
	if known, ok := argumentTypes.Load(t); ok {
		return known.(argumentType)
	}
	found := argumentType{encode: exactjson.EncodeDynamic, optional: exactjson.OptionalFields(t, optionalRoom)}
	if exactjson.IsPlain(t) {
		found.encode = exactjson.EncodePlain
	}
	argumentTypes.Store(t, found)
	return found
}
