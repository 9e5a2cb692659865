// Package exactjson stores the values of applications as JSON, without loss: the arguments of TCC actions, the inputs,
// results and signals of sagas, and the results of qiao.Once.
//
// Start with [Encode] and [Decode], which hold the one rule for these values: a value comes back equal, or there is an
// error. [CheckType] applies the rule to a result before it exists.
//
// [Marshal] and [Unmarshal] only keep the digits of numbers. In an interface value (any), an integer is decoded as an
// int64, a number with a fraction as a float64, and a number that neither can hold exactly as a json.Number. A typed
// target also accepts the equivalent forms that Java clients write. [Diff] reports the data that a decoding has dropped
// or changed.
package exactjson
