// Package wiretext converts a frame to a JSON object and back, byte for byte, and to readable lines, for qiao frame. It
// has no code for single messages: fields.go describes the fields of all.
package wiretext
