// Package javaerror converts between a machine.Failure and a serialized Java exception.
//
// Seata's tables store errors in Java's serialization format, and a Java engine cannot load an instance whose error has
// any other format. So [Encode] writes a Failure as a java.lang.RuntimeException with the same message, and with one
// stack frame for each of the Failure's class names. [Decode] reverses that. From an exception that Java wrote, it
// reads only the class names and the message, and it never loads a class.
package javaerror
