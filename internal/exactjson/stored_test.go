package exactjson_test

import (
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/big"
	"net/netip"
	"net/url"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/internal/testing/exacttest"
)

type itemID struct{ n int }

type orderLine struct{ Item *itemID }

// sku keeps its data private, and encodes and decodes itself.
type sku struct{ code string }

func (s sku) MarshalText() ([]byte, error)     { return []byte(s.code), nil }
func (s *sku) UnmarshalText(text []byte) error { s.code = string(text); return nil }

// priced adds a computed member to its JSON.
type priced struct{ Net int }

func (p priced) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]int{"Net": p.Net, "Gross": 2 * p.Net})
}

// password encodes itself, but hides its value.
type password string

func (password) MarshalJSON() ([]byte, error) { return []byte(`"***"`), nil }

// labels is a set whose JSON lists the members in a random order.
type labels map[int]bool

func (l labels) MarshalJSON() ([]byte, error) { return json.Marshal(slices.Collect(maps.Keys(l))) }

func (l *labels) UnmarshalJSON(data []byte) error {
	var members []int
	err := json.Unmarshal(data, &members)
	*l = labels{}
	for _, m := range members {
		(*l)[m] = true
	}
	return err
}

// roundTrip checks that the value and its type are accepted, and returns the decoded value.
func roundTrip[T any](t *testing.T, v T) (back T) {
	t.Helper()
	require.NoError(t, exactjson.CheckType(reflect.TypeFor[T]()))
	_, err := exactjson.Export(v)
	require.NoError(t, err)
	data, err := exactjson.Encode(v)
	require.NoError(t, err)
	require.NoError(t, exactjson.Decode(data, "", &back))
	return back
}

func assertRoundTrip[T any](t *testing.T, v T) {
	t.Helper()
	assert.Equal(t, v, roundTrip(t, v))
}

func TestOrdinaryValuesComeBack(t *testing.T) {
	huge, _ := new(big.Int).SetString("123456789012345678901234567890", 10)
	assertRoundTrip(t, uint64(math.MaxUint64))
	assertRoundTrip(t, huge)
	assertRoundTrip(t, struct{ N big.Int }{*huge})
	assertRoundTrip(t, big.NewRat(1, 3))
	assertRoundTrip(t, pgtype.Numeric{Int: big.NewInt(1999), Exp: -2, Valid: true})
	assertRoundTrip(t, []byte{0, 0xff})
	assertRoundTrip(t, float32(0.1))
	assertRoundTrip(t, map[sku][]sku{{"a"}: {{"b"}}})
	assertRoundTrip(t, map[int]*cents{1: {2}, 3: nil})
	assertRoundTrip(t, struct{ cents }{cents{5}})
	assertRoundTrip(t, priced{3})
	assertRoundTrip(t, netip.MustParseAddr("127.0.0.1"))
	assertRoundTrip(t, sql.NullString{String: "a", Valid: true})
	assertRoundTrip(t, map[string]any{"id": int64(math.MaxInt64), "price": 5.0, "list": []any{nil, "a", true}})
	assertRoundTrip(t, struct{ Err error }{})
	assertRoundTrip[any](t, nil)

	now := time.Now() // It has a monotonic reading and a zone.
	assert.True(t, now.Equal(roundTrip(t, now)))
	assert.Len(t, roundTrip(t, map[time.Time]int{now: 1}), 1)
	assert.JSONEq(t, `{"a":"<"}`, string(roundTrip(t, json.RawMessage(`{ "a": "<" }`))))

	type sparse struct {
		sync.Mutex
		Empty  []int `json:",omitempty"`
		Nil    map[string]int
		Raw    json.RawMessage
		Number json.Number
		Done   func() `json:"-"`
		cache  int    `json:"-"`
		mu     *sync.RWMutex
	}
	assert.Empty(t, roundTrip(t, &sparse{Empty: []int{}, Done: func() {}, cache: 1, mu: new(sync.RWMutex)}).Empty)

	object, err := structpb.NewStruct(map[string]any{"a": 1})
	require.NoError(t, err)
	stamp := timestamppb.Now()
	_, err = proto.Marshal(stamp) // This sets the message's internal fields.
	require.NoError(t, err)
	assert.True(t, proto.Equal(stamp, roundTrip(t, stamp)))
	assert.True(t, proto.Equal(object, roundTrip(t, object)))
}

func TestEqualValuesMayHaveDifferentJSON(t *testing.T) {
	set := labels{}
	for n := range 100 {
		set[n] = true
	}
	assertRoundTrip(t, set)

	type omitted struct {
		Raw  json.RawMessage `json:",omitempty"`
		Paid time.Time       `json:",omitzero"`
	}
	// Database drivers return times in the local zone, even the zero time.
	assert.Zero(t, roundTrip(t, omitted{Raw: json.RawMessage{}, Paid: time.Time{}.In(time.FixedZone("east", 3600))}))
}

func TestOnlyTheCredentialsOfAURLAreRefused(t *testing.T) {
	assertRoundTrip(t, &url.URL{Scheme: "https", Host: "shop.example", Path: "/receipts/7"})
	assert.ErrorContains(t, encodeError(url.URL{User: url.User("ann")}), "the field User.username")
}

func encodeError[T any](v T) error {
	_, err := exactjson.Encode(v)
	return err
}

func TestValuesThatWouldChangeAreRefusedByName(t *testing.T) {
	type dated struct {
		time.Time
		Amount int
	}
	type shadowing struct {
		cents
		Total int `json:"Cents"`
	}
	for want, err := range map[string]error{
		"the field Item.n: it is not exported":                            encodeError(orderLine{&itemID{7}}),
		`the field ["a"][1].Item.n:`:                                      encodeError(map[string][]orderLine{"a": {{}, {&itemID{7}}}}),
		`the field ["item"]: the int in an any would come back as int64`:  encodeError(map[string]any{"item": 7}),
		"the time.Time in an any would come back as string":               encodeError[any](time.Now()),
		"the exactjson_test.cents in an any would come back as map[strin": encodeError([]any{cents{1}}),
		"the field Amount: it would come back changed":                    encodeError(dated{time.Now(), 5}),
		"the field cents.Cents: it would come back changed":               encodeError(shadowing{cents{1}, 2}),
		"the field Password: it would come back changed":                  encodeError(struct{ Password password }{"secret"}),
		"the field Text: it is not valid UTF-8":                           encodeError(struct{ Text string }{"\xff"}),
		"Go struct field .Err of type error":                              encodeError(struct{ Err error }{errors.New("a")}),
		"unsupported value: NaN":                                          encodeError(math.NaN()),
		"the field Item.n: it is not exported; export it":                 exactjson.CheckType(reflect.TypeFor[map[int][]orderLine]()),
		"the field Done: JSON cannot hold a func()":                       exactjson.CheckType(reflect.TypeFor[struct{ Done func() }]()),
	} {
		if assert.ErrorContains(t, err, want) {
			assert.NotContains(t, err.Error(), "secret")
		}
	}
}

func TestExportRefusesOnlyMissingData(t *testing.T) {
	_, err := exactjson.Export(map[string]any{"n": 7, "at": time.Now(), "price": cents{1}, "p": password("a"), "s": struct{ S fmt.Stringer }{time.Second}})
	assert.NoError(t, err)
	_, err = exactjson.Export(map[string]any{"lines": []orderLine{{&itemID{7}}}})
	assert.ErrorContains(t, err, `the field ["lines"][0].Item.n: it is not exported`)
}

func TestDecodeRefusesAChangedType(t *testing.T) {
	type stored = struct{ Amount, ID int64 }
	data, err := exactjson.Encode(stored{500, 1<<53 + 1})
	require.NoError(t, err)
	assert.NoError(t, exactjson.Decode(data, "", new(struct{ Amount, ID, Added int64 })))
	assert.NoError(t, exactjson.Decode(data, "", new(struct{ ID int64 })))
	for _, into := range []any{new(struct{ Cents, ID int64 }), new(struct{ Price stored }), new(struct{ Amount, ID float64 }), new(priced)} {
		assert.ErrorIs(t, exactjson.Decode(data, "", into), exactjson.ErrLoss, "%T", into)
	}
}

func TestDecodeTellsARemovedFieldFromARenamedOne(t *testing.T) {
	type line struct {
		Note string    `json:"note,omitempty"`
		Sent time.Time `json:",omitzero"`
	}
	type giftLine struct {
		line
		Gift bool `json:"gift,omitempty"`
	}
	type stored struct{ Lines []giftLine }
	data, err := exactjson.Encode(stored{[]giftLine{{Gift: true}}})
	require.NoError(t, err)
	optional := exactjson.OptionalFields(reflect.TypeFor[stored](), 100)
	assert.Equal(t, "lines.gift,lines.note,lines.sent", optional)

	type removed struct{ Lines []line }
	assert.NoError(t, exactjson.Decode(data, optional, new(removed)))
	assert.ErrorIs(t, exactjson.Decode(data, "", new(removed)), exactjson.ErrLoss, "without the list, it may be a rename")

	type renamed struct {
		line
		Present bool `json:"present,omitempty"`
	}
	type unexported struct {
		line
		gift bool
	}
	assert.ErrorContains(t, exactjson.Decode(data, optional, new(struct{ Lines []renamed })), `lacks ["Lines.present"]`)
	assert.ErrorIs(t, exactjson.Decode(data, optional, &struct{ Lines []unexported }{[]unexported{{gift: false}}}), exactjson.ErrLoss)

	for maxBytes, want := range map[int]string{-5: "", 9: "", 10: "lines.gift", 31: "lines.gift,lines.note", 32: optional} {
		assert.Equal(t, want, exactjson.OptionalFields(reflect.TypeFor[stored](), maxBytes))
	}
}

func TestOnlyTypesThatCannotChangeArePlain(t *testing.T) {
	type order struct {
		ID    uint64 `json:"id,omitempty"`
		At    time.Time
		Lines []cents
		Note  string
	}
	require.True(t, exactjson.IsPlain(reflect.TypeFor[*order]()))
	value := order{ID: math.MaxUint64, At: time.Now(), Lines: []cents{{1}}, Note: "\ufffd"}
	want, err := exactjson.EncodeDynamic(value)
	require.NoError(t, err)
	got, err := exactjson.EncodePlain(value)
	require.NoError(t, err)
	assert.Equal(t, want, got)
	_, err = exactjson.EncodePlain(order{Note: "\xff"})
	assert.ErrorContains(t, err, "the field Note: it is not valid UTF-8")

	type twice struct {
		Total int `json:"Cents"`
		Cents int
	}
	type tree []tree
	for _, v := range []any{nil, itemID{}, twice{}, tree{}, priced{}, []password{}, []any{}, struct{ cents }{}, new(*int), json.Number(""), 1i} {
		assert.False(t, exactjson.IsPlain(reflect.TypeOf(v)), "%T", v)
	}
}

// SelectValues, entOrder and entOrderEdges have the form of ent's generated code.
type SelectValues map[string]any

type entOrder struct {
	ID           int           `json:"id,omitempty"`
	Edges        entOrderEdges `json:"edges"`
	userOrders   *int
	selectValues SelectValues
}

type entOrderEdges struct {
	Parts       []*entOrder `json:"parts,omitempty"`
	loadedTypes [1]bool
}

func TestAModelOfEntComesBackWithoutItsInternalState(t *testing.T) {
	parts := []*entOrder{{ID: 2}}
	loaded := &entOrder{ID: 1, Edges: entOrderEdges{parts, [1]bool{true}}, userOrders: new(7), selectValues: SelectValues{}}
	assert.Equal(t, &entOrder{ID: 1, Edges: entOrderEdges{Parts: parts}}, roundTrip(t, loaded))
}

// document has a place for each kind of value that the property test draws.
type document struct {
	Order    exacttest.Order
	Lines    []orderLine
	Next     *document
	Anything map[string]any
	Text     string
	Codes    []sku
}

func documents(depth int) *rapid.Generator[document] {
	return rapid.Custom(func(t *rapid.T) document {
		d := document{Order: exacttest.Orders().Draw(t, "order"), Anything: rapid.MapOfN(exacttest.Texts(), exacttest.Values(2), 0, 2).Draw(t, "any")}
		switch n := rapid.IntRange(0, 2).Draw(t, "n"); rapid.IntRange(0, 9).Draw(t, "extra") {
		case 0:
			d.Lines = []orderLine{{}, {&itemID{n}}}
		case 1:
			d.Anything["extra"] = rapid.SampledFrom([]any{n, float32(n), cents{n}, []string{"a"}, time.Second, int64(n), float64(n)}).Draw(t, "typed")
		case 2:
			d.Text = string(rapid.SliceOfN(rapid.Byte(), 0, 2).Draw(t, "bytes"))
		case 3:
			d.Codes = []sku{{fmt.Sprint(n)}}
		}
		if depth > 0 && rapid.Bool().Draw(t, "nested") {
			d.Next = new(documents(depth-1).Draw(t, "next"))
		}
		return d
	})
}

// Encode must accept exactly the values that plain encoding and decoding leave deeply equal.
func TestEncodeAcceptsAValueIfAndOnlyIfItComesBackEqual(t *testing.T) {
	accepted := 0
	const seeds = 500
	for seed := range seeds {
		want := documents(2).Example(seed)
		plain, err := exactjson.Marshal(want)
		require.NoError(t, err)
		var got document
		require.NoError(t, exactjson.Decode(plain, "", &got), "seed %d", seed)

		data, err := exactjson.Encode(want)
		require.Equal(t, reflect.DeepEqual(want, got), err == nil, "seed %d: %v", seed, err)
		if err == nil {
			require.Equal(t, plain, data, "seed %d: the stored format is plain JSON", seed)
			accepted++
		}
	}
	assert.InDelta(t, 0.7*seeds, accepted, 0.25*seeds, "the seeds must cover both outcomes")
}
