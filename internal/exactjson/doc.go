// Package exactjson wraps encoding/json so that numbers keep all their digits. Qiao uses it for application data, such
// as the arguments of TCC actions and the state of sagas, where rounding a 64-bit id to a float64 would corrupt it.
//
// Start with [Unmarshal] and [Marshal]. In an interface value (any), an integer is decoded as an int64, a number with a
// fraction as a float64, and a number that neither can hold exactly as a json.Number. A typed target also accepts the
// equivalent forms that Java clients write. [Diff] reports the data that a decoding has dropped or changed.
package exactjson
