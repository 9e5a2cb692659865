// Package expression evaluates the part of Spring's expression language that Seata's state machines use, and the small
// Groovy scripts of a ScriptTask. A text is parsed into a tree of functions.
//
// The prefix of a text decides its kind, as in Seata's DefaultExpressionResolver: $.… and anything without a leading $
// is an expression, $Sequence.… asks for a new id, and $Exception{…} matches an error by its class.
//
// Values are those of internal/exactjson, so an expression gives the same result on fresh variables and on those read
// back from the log.
package expression
