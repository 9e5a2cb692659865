// Command mutants runs mutation tests, which show that Qiao's tests would detect a bug. A mutant is a deliberate,
// handwritten bug in one source file. It is caught if the test suite that is listed with it fails.
//
// The command reads the mutants from the files in the directory list. It builds each mutant's suite with go's -overlay
// flag, so the working tree is never changed. Then it runs the suites and reports which mutants were caught. mutant.go
// describes the format of the lists.
package main
