// Package graph draws a state machine as SVG, in layers from its start state down, optionally with the progress of one
// saga.
package graph
