// Package codectest provides test data and checks for the codecs of message bodies.
//
// [LoadCaptured] returns bodies captured from Java Seata, with the values that Java read from them. [EveryMessage] and
// [Random] generate messages, and [EachDamage] generates corrupt input. [Codec] runs the common checks.
package codectest

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// EveryMessage returns an empty message of every type that has a body and contains no other messages. It omits the
// responses to registrations, because the codecs differ in which of their fields they send.
func EveryMessage() []protocol.Message {
	return []protocol.Message{
		&protocol.RegisterTM{}, &protocol.RegisterRM{}, &protocol.UnregisterRM{},
		&protocol.GlobalBegin{}, &protocol.GlobalBeginResult{},
		&protocol.GlobalCommit{}, &protocol.GlobalCommitResult{},
		&protocol.GlobalRollback{}, &protocol.GlobalRollbackResult{},
		&protocol.GlobalStatusRequest{}, &protocol.GlobalStatusResult{},
		&protocol.GlobalReport{}, &protocol.GlobalReportResult{},
		&protocol.GlobalLockQuery{}, &protocol.GlobalLockQueryResult{},
		&protocol.BranchRegister{}, &protocol.BranchRegisterResult{},
		&protocol.BranchReport{}, &protocol.BranchReportResult{},
		&protocol.BranchCommit{}, &protocol.BranchCommitResult{},
		&protocol.BranchRollback{}, &protocol.BranchRollbackResult{},
		&protocol.UndoLogDelete{},
	}
}

// Fill sets the fields of m to test values. Strings and numbers get distinct values, so that swapped fields are
// noticed. Other fields get a value that every codec supports, and that is not zero except for the result code.
func Fill(m protocol.Message) {
	var n int64
	fill(reflect.ValueOf(m).Elem(), &n)
}

// fill sets v and its fields. counter is incremented for each value, which makes the values distinct.
func fill(v reflect.Value, counter *int64) {
	*counter++
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			fill(v.Field(i), counter)
		}
	case reflect.String:
		v.SetString(strings.Repeat("é", int(*counter)))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Uint8:
		v.SetUint(0) // the result code Failed, because only a failure carries a message
	case reflect.Int8: // an enumeration
		// Choose one of two neighbouring values in the middle of the valid range.
		v.SetInt(highestCommon(v)/2 + *counter%2)
	default:
		v.SetInt(*counter)
	}
}

// highestCommon returns the highest value of v's enumeration type that every codec supports.
func highestCommon(v reflect.Value) int64 {
	switch v.Interface().(type) {
	case protocol.GlobalStatus:
		return int64(protocol.StatusFinished)
	case protocol.BranchStatus:
		return int64(protocol.BranchPhaseTwoRollbackFailedUnretryable)
	case protocol.BranchType:
		return int64(protocol.TypeSaga)
	case protocol.ExceptionCode:
		return int64(protocol.ExceptionFailedStore)
	}
	panic(fmt.Sprintf("%T has no range yet", v.Interface()))
}
