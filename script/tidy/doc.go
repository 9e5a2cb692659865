// Package tidy tests the tree itself.
//
// Its job is to hold every package to the table of packages (who may import whom, which packages are pure) and every
// file to the house rules that a machine can check.
package tidy
