package console_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/operator"
)

// item is a placeholder for the type parameter of a generic type.
type item struct{}

// apiTypes lists the top-level request and response types of the API. All other types are reached through their fields.
var apiTypes = []any{
	operator.Overview{}, operator.Details{}, operator.Page[item]{}, operator.Lock{}, operator.Service{}, operator.Setting{},
	operator.Member{}, operator.Action{}, operator.Record{}, operator.Error{},
	operator.Problems{}, operator.Repair{}, operator.History{}, operator.Activity{}, operator.Rollbacks{},
	operator.Self{}, operator.Account{}, operator.MadeToken{}, operator.Token{},
}

// declarations returns the TypeScript declarations of the API's types.
func declarations() string {
	d := &declarer{seen: map[reflect.Type]bool{reflect.TypeFor[item](): true, reflect.TypeFor[time.Time](): true}}
	for _, s := range apiTypes {
		d.declare(reflect.TypeOf(s))
	}
	return "// Written by go test from package server/operator.\ndeclare namespace operator {\n" + d.text.String() + "}\n"
}

type declarer struct {
	seen map[reflect.Type]bool
	text strings.Builder
}

func (d *declarer) declare(t reflect.Type) {
	if d.seen[t] {
		return
	}
	d.seen[t] = true
	name, generic, _ := strings.Cut(t.Name(), "[")
	if generic != "" {
		name += "<T>"
	}
	var fields strings.Builder
	for _, f := range reflect.VisibleFields(t) {
		if f.Anonymous {
			continue
		}
		key, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if strings.Contains(options, "omitempty") || strings.Contains(options, "omitzero") {
			key += "?"
		}
		value := d.typeScriptType(f.Type)
		if strings.Contains(options, "string") {
			value = "string"
		}
		fmt.Fprintf(&fields, "    %s: %s;\n", key, value)
	}
	fmt.Fprintf(&d.text, "  interface %s {\n%s  }\n", name, fields.String())
}

// typeScriptType returns the TypeScript type of the JSON encoding of t.
func (d *declarer) typeScriptType(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Pointer:
		return d.typeScriptType(t.Elem())
	case reflect.Slice:
		return d.typeScriptType(t.Elem()) + "[]"
	case reflect.Map:
		return "Record<string, " + d.typeScriptType(t.Elem()) + ">"
	case reflect.String:
		return "string"
	case reflect.Bool:
		return "boolean"
	case reflect.Struct:
		switch t {
		case reflect.TypeFor[time.Time]():
			return "string"
		case reflect.TypeFor[item]():
			return "T"
		}
		d.declare(t)
		return t.Name()
	}
	return "number"
}

func TestDeclarationsFollowTheStructs(t *testing.T) {
	text := declarations()
	require.Contains(t, text, "interface Page<T> {\n    items: T[];\n    next?: string;\n  }")
	require.Contains(t, text, "id: string;", "an id is longer than JavaScript's numbers are exact")
	require.Contains(t, text, "parts: Branch[];")
	require.Contains(t, text, "xid: string;\n    status: string;", "the fields of an embedded struct")
}
