package exactjson_test

import (
	"encoding/json"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/exactjson"
)

type cents struct{ Cents int }

// migrating has an UnmarshalJSON method that also accepts the former name of a field.
type migrating struct{ Cents, Tip int }

func (m *migrating) UnmarshalJSON(data []byte) error {
	var v struct{ Amount, Cents int }
	err := json.Unmarshal(data, &v)
	m.Cents = v.Amount + v.Cents
	return err
}

func TestDiff(t *testing.T) {
	type omitted struct {
		Cents int `json:",omitempty"`
	}
	type ignored struct {
		Amount int `json:"-"`
	}
	for _, c := range []struct {
		data string
		into any
		want string // unread, unset, altered
	}{
		{`{"cents":70}`, new(cents), "{[] [] []}"},
		{`{"Cents":"70"}`, new(struct{ cents }), "{[] [] []}"},
		{`{"b":1,"a":{"c":[1.0]}}`, new(any), "{[] [] []}"},
		{`{"Amount":70}`, new(*cents), "{[Amount] [Cents] []}"},
		{`{"Amount":0}`, new(cents), "{[] [Cents] []}"},
		{`{"Amount":70}`, new(omitted), "{[Amount] [cents] []}"},
		{`{"Amount":70}`, new(ignored), "{[Amount] [Amount] []}"},
		{`{"Cents":70}`, new(struct{ Price *cents }), "{[Cents] [Price] []}"},
		{`{"L":[{"Amount":0},{"Amount":1},{"Amount":2}]}`, new(struct{ L []cents }), "{[L.Amount] [L.Cents] []}"},
		{`{"k":{"Amount":70}}`, new(map[string]cents), "{[Amount] [Cents] []}"},
		{`{"Amount":70}`, new(migrating), "{[] [Tip] []}"},
		{`{"Sum":70}`, new(migrating), "{[Sum] [Cents Tip] []}"},
		{`{"N":9007199254740993}`, new(struct{ N float64 }), "{[] [] [N]}"},
		{`{"N":[1,2]}`, new(struct{ N [1]int }), "{[] [] [N]}"},
		{`{"N":1700000000}`, new(struct{ N time.Time }), "{[] [] [N]}"},
	} {
		require.NoError(t, exactjson.Unmarshal([]byte(c.data), c.into))
		assert.Equal(t, c.want, fmt.Sprint(exactjson.Diff([]byte(c.data), c.into)), "%s as %T", c.data, c.into)
	}
}

func TestFieldsOfARecursiveType(t *testing.T) {
	type tree struct {
		cents
		Parts map[string][]*tree `json:"p"`
	}
	assert.Equal(t, []string{"cents", "p", "p.cents", "p.p"}, exactjson.Fields(reflect.TypeFor[tree]()))
}
