package statelang

import (
	"strings"
)

// The kinds of states. These are the values of a state's key Type. A SubStateMachine
// runs another machine, and a CompensateSubMachine undoes that. A
// CompensationTrigger undoes all tasks that have run so far.
const (
	ServiceTask          = "ServiceTask"
	ScriptTask           = "ScriptTask"
	SubStateMachine      = "SubStateMachine"
	CompensateSubMachine = "CompensateSubMachine"
	CompensationTrigger  = "CompensationTrigger"
	Choice               = "Choice"
	Succeed              = "Succeed"
	Fail                 = "Fail"
)

// RecoverStrategy selects how an instance is recovered when its transaction times out at the coordinator.
type RecoverStrategy string

// The recovery strategies. If a machine specifies none, a timeout leads to compensation.
const (
	Compensate RecoverStrategy = "Compensate"
	Forward    RecoverStrategy = "Forward"
)

// Machine is a parsed state machine definition. It is not modified after Parse returns.
type Machine struct {
	Name            string
	Comment         string
	Version         string
	StartState      string
	RecoverStrategy RecoverStrategy
	// Persist is true if the machine's instances are written to the log. The default is true.
	Persist bool
	// RetryUpdate and CompensateUpdate hold the keys IsRetryPersistModeUpdate and IsCompensatePersistModeUpdate. If
	// true, a retry or a repeated compensation updates the log row of the previous attempt instead of adding a row. Nil
	// selects the engine's default.
	RetryUpdate, CompensateUpdate *bool
	// KeepVariablesOnNull changes the effect of a null in an Output, or in the parameters of Forward or Compensate.
	// Normally a null removes the variable. If this field is true, the variable keeps its value.
	KeepVariablesOnNull bool `json:",omitempty"`

	States map[string]*State
	// Order lists the names of the states in the order in which they appear in the text.
	Order []string
	// Content is the text that was parsed.
	Content string
	// Warnings lists likely mistakes that do not prevent the machine from running, such as unknown keys.
	Warnings []Problem

	// locations maps JSON paths to their positions in the text.
	locations map[string]location
}

// location is a position in the text of a definition.
type location struct{ line, column int }

// Problem returns a Problem with the given text for a JSON path in the machine, and fills in the path's line and
// column.
func (m *Machine) Problem(path, text string) Problem {
	at := m.locations[path]
	return Problem{Path: path, Line: at.line, Column: at.column, Text: text}
}

// State is one state of a machine. Its Type determines which fields apply.
type State struct {
	Name, Type, Comment string
	Next                string
	// Path is the state's JSON path, such as $.States.Pay, for use in messages.
	Path string

	Task
	// ServiceName, ServiceMethod, ServiceType and ParameterTypes identify the method that a ServiceTask calls.
	ServiceName, ServiceMethod, ServiceType string
	ParameterTypes                          []string
	// Async is true if the machine continues without waiting for the service.
	Async bool
	// ScriptType and ScriptContent are the language and the source code of a ScriptTask.
	ScriptType, ScriptContent string
	// StateMachineName is the name of the machine that a SubStateMachine runs.
	StateMachineName string
	// Choices lists the branches of a Choice. Default names the next state if no branch matches.
	Choices []Branch
	Default string
	// ErrorCode and Message describe the error with which a Fail state ends the machine.
	ErrorCode, Message string
}

// Task holds the settings that are common to all tasks: service calls, scripts and nested machines.
type Task struct {
	// CompensateState names the state that undoes the task. If it is set, ForUpdate is true.
	CompensateState string
	// ForCompensation is true if this task is the CompensateState of another task.
	ForCompensation bool
	// ForUpdate is true if the task changes data. After a failure, it may then be unknown whether the change was made.
	ForUpdate bool
	// Persist is true if the task's executions are written to the log. The default is true, except for scripts.
	Persist bool
	// RetryUpdate and CompensateUpdate override the Machine's fields of the same names for this task.
	RetryUpdate, CompensateUpdate *bool

	// Input holds the arguments of the call, and Output assigns its result to
	// variables. Status lists the rules that decide whether the call has succeeded.
	Input  []any
	Output []Assignment
	Status []StatusRule
	Retry  []Retry
	Catch  []Catch
	Loop   *Loop
}

// Assignment sets a variable to the value of an expression, or to a constant.
type Assignment struct {
	Name  string
	Value any
}

// StatusRule sets the status of a task's execution if Expression is true.
type StatusRule struct {
	Expression string
	// Status is SU (succeeded), FA (failed), UN (unknown) or SK (skipped).
	Status string
}

// Retry specifies after which errors a service is called again, how often, and with which backoff.
type Retry struct {
	// Exceptions lists Java class names. An empty list matches network errors.
	Exceptions      []string
	IntervalSeconds float64
	MaxAttempts     int
	BackoffRate     float64
}

// Catch makes the machine continue with the state Next if a task fails with one of the Exceptions.
type Catch struct {
	Exceptions []string
	Next       string
}

// Branch is one alternative of a Choice. The machine continues with the state Next if Expression is true.
type Branch struct {
	Expression string
	Next       string
}

// Loop runs a task for each element of a collection.
type Loop struct {
	// Parallel is the maximum number of elements that are processed concurrently. It is at least 1.
	Parallel            int
	Collection          string
	ElementVariable     string
	ElementIndex        string
	CompletionCondition string
}

// IsTask reports whether the state is a task, that is, whether it has input and output and uses the fields of Task.
func (s *State) IsTask() bool {
	switch s.Type {
	case ServiceTask, ScriptTask, SubStateMachine, CompensateSubMachine:
		return true
	}
	return false
}

// implicitCompensation is the name prefix of the state that the parser generates to compensate a SubStateMachine that
// has no CompensateState. Seata uses the same prefix.
const implicitCompensation = "_compensate_sub_machine_state_"

// Implicit reports whether the parser generated the state to compensate a SubStateMachine. An implicit state does not
// appear in the text.
func (s *State) Implicit() bool {
	suffix, hasPrefix := strings.CutPrefix(s.Name, implicitCompensation)
	return s.Type == CompensateSubMachine && hasPrefix && suffix != ""
}

// Successors returns the states that may follow s, each with the JSON path of the key that names it. It does not
// include the CompensateState.
func (s *State) Successors() []Reference {
	var all []Reference
	add := func(key, name string) {
		if name != "" {
			all = append(all, Reference{Path: s.Path + "." + key, State: name})
		}
	}
	add("Next", s.Next)
	for i, c := range s.Choices {
		add(elementPath("Choices", i)+".Next", c.Next)
	}
	add("Default", s.Default)
	for i, c := range s.Catch {
		add(elementPath("Catch", i)+".Next", c.Next)
	}
	return all
}

// Reference is a mention of a state in a definition: the JSON path of the mention, and the state's name.
type Reference struct{ Path, State string }
