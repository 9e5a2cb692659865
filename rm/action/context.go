package action

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/exactjson"
)

// An action context is the JSON object that holds a branch's argument and metadata. keyActionContext is its key in the
// branch's application data. The other constants are the keys of the metadata that Seata's Java client writes beside
// the action's parameters (org.apache.seata.common.Constants).
const (
	keyActionContext = "actionContext"
	keyStartTime     = "action-start-time"
	keyHost          = "host-name"
	keyAction        = "actionName"
	keyFenced        = "useTCCFence"

	keyTry     = "sys::prepare"
	keyConfirm = "sys::commit"
	keyCancel  = "sys::rollback"
	// keyArgument holds an argument that is not a JSON object, such as a number. This key is Qiao's addition.
	keyArgument = "qiao::argument"
	// keyOptional is beside the action context, and holds the result of exactjson.OptionalFields for the argument.
	keyOptional = "qiao::optional"
)

// optionalRoom is the size in bytes up to which keyOptional may fill the application data. Seata's tables hold 2,000
// characters, and the form for a failed try adds escapes.
const optionalRoom = 1200

// reservedNames lists the names that an argument's fields must not have.
var reservedNames = []string{keyStartTime, keyHost, keyAction, keyFenced, keyTry, keyConfirm, keyCancel, keyArgument}

// Environment is the metadata that an action context holds beside the argument.
type Environment struct {
	// Action is the resource id.
	Action string
	// Fenced means that the branch is recorded in the fence table, which protects it
	// from repeated and late calls.
	Fenced bool
	// Try, Confirm and Cancel are the names of the action's functions. Confirm is empty for a compensable call.
	Try, Confirm, Cancel string
	// Started is when phase one began.
	Started time.Time
}

// environmentJSON is the JSON form of an Environment.
type environmentJSON struct {
	StartTime int64  `json:"action-start-time"`
	Action    string `json:"actionName"`
	Host      string `json:"host-name"`
	Confirm   string `json:"sys::commit,omitempty"`
	Try       string `json:"sys::prepare,omitempty"`
	Cancel    string `json:"sys::rollback,omitempty"`
	Fenced    bool   `json:"useTCCFence"`
}

// hostName returns this host's name for the action context. The name is only informational, so an error is ignored.
var hostName = sync.OnceValue(func() string {
	host, err := os.Hostname()
	if err != nil {
		return "unknown"
	}
	return host
})

// Encode builds a branch's application data: {"actionContext":{...}}. It refuses an argument that would not reach phase two
// unchanged, such as a struct with data in an unexported field.
func Encode(env Environment, arg any) (string, error) {
	argType := argumentTypeOf(arg)
	argJSON, err := argType.encode(arg)
	if err != nil {
		return "", fmt.Errorf("argument: %w", err)
	}
	if argJSON[0] != '{' { // the argument is not a JSON object, so wrap it in an object
		argJSON = slices.Concat([]byte(`{"`+keyArgument+`":`), argJSON, []byte{'}'})
	} else if name, taken := findReservedField(argJSON); taken {
		return "", fmt.Errorf("argument of type %T: its field %q has a name that Seata uses itself; rename it", arg, name)
	}
	metadata, err := json.Marshal(environmentJSON{
		StartTime: env.Started.UnixMilli(), Action: env.Action, Host: hostName(),
		Try: env.Try, Confirm: env.Confirm, Cancel: env.Cancel, Fenced: env.Fenced,
	})
	if err != nil {
		return "", err
	}
	// metadata and argJSON are both JSON objects. Merge their entries into one object.
	data := make([]byte, 0, len(metadata)+len(argJSON)+32)
	data = append(data, `{"`+keyActionContext+`":`...)
	data = append(data, metadata[:len(metadata)-1]...) // without its closing brace
	if len(argJSON) > len("{}") {
		data = append(data, ',')
	}
	data = append(data, argJSON[1:]...) // without its opening brace
	if room := optionalRoom - len(data); argType.optional != "" && room > 0 {
		optional := argType.optional
		if len(optional) > room {
			optional = exactjson.OptionalFields(reflect.TypeOf(arg), room)
		}
		quoted, _ := json.Marshal(optional) // A string always encodes.
		data = slices.Concat(data, []byte(`,"`+keyOptional+`":`), quoted)
	}
	return string(append(data, '}')), nil
}

// CheckArgument completes the check of [Encode] for an action whose argument is an interface, such as any. Encode sees
// only the dynamic type, but phase two decodes a T.
func CheckArgument[T any](arg T) error {
	if reflect.TypeFor[T]().Kind() != reflect.Interface {
		return nil
	}
	if _, err := exactjson.Encode(arg); err != nil {
		return fmt.Errorf("argument: %w", err)
	}
	return nil
}

// findReservedField returns the name of a top-level field of the JSON object that collides with a reserved name. As an
// optimization, it parses the object only if a reserved name occurs somewhere in its text.
func findReservedField(object []byte) (string, bool) {
	occursInText := func(name string) bool { return bytes.Contains(object, []byte(`"`+name+`"`)) }
	if !slices.ContainsFunc(reservedNames, occursInText) {
		return "", false
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(object, &fields); err != nil {
		return "", false // cannot happen: the caller has just marshaled the object
	}
	for _, name := range reservedNames {
		if _, taken := fields[name]; taken {
			return name, true
		}
	}
	return "", false
}

// Context is a branch's action context as it was registered: a JSON object, or nil.
type Context json.RawMessage

// Parse extracts the action context from a branch's application data, which Encode or a Java participant has written.
// It returns a nil Context if the data is empty or has no action context.
func Parse(data string) (Context, error) {
	c, _, err := parse(data)
	return c, err
}

// parse is like Parse, and also returns the value of keyOptional.
func parse(data string) (c Context, optional string, err error) {
	if data == "" {
		return nil, "", nil
	}
	var outer struct {
		ActionContext json.RawMessage `json:"actionContext"`
		Optional      string          `json:"qiao::optional"`
	}
	if err := json.Unmarshal([]byte(data), &outer); err != nil {
		return nil, "", fmt.Errorf("application data of the branch: %w", err)
	}
	raw := outer.ActionContext
	switch {
	case len(raw) == 0 || bytes.Equal(raw, []byte("null")):
		return nil, "", nil
	case raw[0] != '{':
		return nil, "", errors.New("action context of the branch: it is no JSON object")
	default:
		return Context(raw), outer.Optional, nil
	}
}

// Entries returns all top-level entries of the context, both the argument's fields and the metadata.
func (c Context) Entries() (map[string]json.RawMessage, error) {
	var all map[string]json.RawMessage
	if c == nil {
		return all, nil
	}
	err := json.Unmarshal(c, &all)
	return all, err
}

// Started returns the time at which phase one began, by the clock of the process that ran it. It returns the zero time
// if the context has no start time.
func (c Context) Started() time.Time {
	var metadata struct {
		StartTime int64 `json:"action-start-time"`
	}
	if c == nil {
		return time.Time{}
	}
	if err := json.Unmarshal(c, &metadata); err != nil {
		return time.Time{}
	}
	if metadata.StartTime <= 0 {
		return time.Time{}
	}
	return time.UnixMilli(metadata.StartTime)
}

// Decode decodes the action's argument from c. A missing field keeps its zero value, just as a missing parameter is
// null in Java. Decode fails if T would misread the argument, for example because a field was renamed since the try.
//
// When a Java participant adds a value during its try, it stores anything but a simple value as a string that contains
// JSON. Decode parses such a string if the field's type requires it (see package exactjson).
func Decode[T any](c Context) (arg T, err error) { return decode[T](c, "") }

// decode is like Decode, for a context that was stored with a list of optional fields.
func decode[T any](c Context, optional string) (arg T, err error) {
	if c == nil {
		return arg, nil
	}
	if err := c.decodeInto(&arg, optional); err != nil {
		var zero T
		return zero, fmt.Errorf("action context of the branch as %T: %w", arg, err)
	}
	return arg, nil
}

// ownMetadata matches the start of a context that Encode has written for a Go action, up to the argument's first member.
var ownMetadata = regexp.MustCompile(`^\{"action-start-time":-?\d+,"actionName":"[^"\\]*","host-name":"[^"\\]*",` +
	`(?:"sys::commit":"confirm","sys::prepare":"try","sys::rollback":"cancel"|"sys::prepare":"call","sys::rollback":"compensate"),` +
	`"useTCCFence":(?:true|false),`)

func (c Context) decodeInto(arg any, optional string) error {
	// This shortcut keeps the order of the members, so exactjson can compare texts instead of trees.
	if metadata := ownMetadata.Find(c); metadata != nil && !bytes.Contains(c, []byte(keyArgument)) {
		return exactjson.Decode(slices.Concat([]byte{'{'}, c[len(metadata):]), optional, arg)
	}
	entries, err := c.Entries()
	if err != nil {
		return err
	}
	if writtenByQiao(entries) {
		return exactjson.Decode(argument(entries), optional, arg)
	}
	return exactjson.DecodeForeign(argument(entries), arg)
}

// writtenByQiao reports whether a Go action has encoded the context, and not a client of Seata's. Those store the names of
// their methods, and "try" cannot be a method's name in Java.
func writtenByQiao(entries map[string]json.RawMessage) bool {
	try := string(entries[keyTry])
	return try == `"try"` || try == `"call"` && string(entries[keyCancel]) == `"compensate"`
}

// argument returns the JSON of the action's argument. It removes the metadata from entries.
func argument(entries map[string]json.RawMessage) []byte {
	if wrapped, ok := entries[keyArgument]; ok {
		return wrapped
	}
	for _, name := range reservedNames {
		delete(entries, name)
	}
	object, _ := json.Marshal(entries) // cannot fail: the entries were decoded from JSON
	return object
}
