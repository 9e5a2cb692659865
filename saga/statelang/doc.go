// Package statelang parses sagas that are written as state machines in Seata's JSON language. It also reads the files
// that Seata's visual designer saves. saga.Engine.Define calls this package for you. Use it directly to check or
// inspect a file without an engine.
//
// [Parse] returns a [Machine], or an [Error] that lists every mistake. Each [Problem] has a JSON path, a line and a
// remedy:
//
//	m, err := statelang.Parse(text)
//	var invalid *statelang.Error
//	if errors.As(err, &invalid) {
//		for _, problem := range invalid.Problems {
//			fmt.Println(problem)
//		}
//	}
//
// Parse does not check the expressions in a machine; saga.Engine.Define and machine.Compile do. The state types, keys
// and defaults are the same as in org.apache.seata.saga.statelang.parser.
package statelang
