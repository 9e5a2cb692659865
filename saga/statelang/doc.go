// Package statelang parses Seata's JSON language of state machines, and the files that Seata's designer saves.
//
// [Parse] returns a [Machine], or an [Error] in which each [Problem] has its JSON path, line and remedy. State types,
// keys and defaults are those of org.apache.seata.saga.statelang.parser. Parse does not check expressions;
// saga.Engine.Define and machine.Compile do.
package statelang
