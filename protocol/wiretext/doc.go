// Package wiretext displays and builds Seata frames for the command `qiao frame` (see protocol/FRAME.md).
//
// A [Translator] converts a frame to a JSON object, and the object back to exactly the same bytes. [Frame.Lines]
// formats a frame for people to read. The package has no code for individual message types: fields.go finds the fields
// of every message by reflection.
package wiretext
