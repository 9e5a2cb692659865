// Package graph draws a state machine as an SVG image, with the start state at the top. It can also show the progress
// of one saga. [SVG] is the entry point, and layout.go computes the positions.
package graph
