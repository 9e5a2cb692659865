// Package javaerror converts between a machine.Failure and a serialized Java exception.
//
// Seata stores errors in that form, and a Java engine cannot load an instance with any other. So a Failure becomes a
// java.lang.RuntimeException with the same message, and with one stack frame for each of its class names. From an
// exception that Java wrote, only the class names and the message are read; no class is ever loaded.
package javaerror
