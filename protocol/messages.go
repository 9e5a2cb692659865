package protocol

// TypeCode is the number that precedes a message's body on the wire and identifies its type
// (org.apache.seata.core.protocol.MessageType).
type TypeCode int16

// Message type codes. A request has an odd code, and its result has the next even
// code. UndoLogDelete has no result, and Heartbeat and BatchResult are outside of
// this scheme.
const (
	TypeGlobalBegin          TypeCode = 1
	TypeGlobalBeginResult    TypeCode = 2
	TypeBranchCommit         TypeCode = 3
	TypeBranchCommitResult   TypeCode = 4
	TypeBranchRollback       TypeCode = 5
	TypeBranchRollbackResult TypeCode = 6
	TypeGlobalCommit         TypeCode = 7
	TypeGlobalCommitResult   TypeCode = 8
	TypeGlobalRollback       TypeCode = 9
	TypeGlobalRollbackResult TypeCode = 10
	TypeBranchRegister       TypeCode = 11
	TypeBranchRegisterResult TypeCode = 12
	TypeBranchReport         TypeCode = 13
	TypeBranchReportResult   TypeCode = 14
	TypeGlobalStatus         TypeCode = 15
	TypeGlobalStatusResult   TypeCode = 16
	TypeGlobalReport         TypeCode = 17
	TypeGlobalReportResult   TypeCode = 18
	TypeGlobalLockQuery      TypeCode = 21
	TypeGlobalLockResult     TypeCode = 22
	TypeMerged               TypeCode = 59
	TypeMergedResult         TypeCode = 60
	TypeRegisterTM           TypeCode = 101
	TypeRegisterTMResult     TypeCode = 102
	TypeRegisterRM           TypeCode = 103
	TypeRegisterRMResult     TypeCode = 104
	TypeUnregisterRM         TypeCode = 105
	TypeUnregisterRMResult   TypeCode = 106
	TypeUndoLogDelete        TypeCode = 111
	TypeHeartbeat            TypeCode = 120
	TypeBatchResult          TypeCode = 121
)

var typeCodeNames = map[TypeCode]string{
	TypeGlobalBegin:          "GlobalBegin",
	TypeGlobalBeginResult:    "GlobalBeginResult",
	TypeBranchCommit:         "BranchCommit",
	TypeBranchCommitResult:   "BranchCommitResult",
	TypeBranchRollback:       "BranchRollback",
	TypeBranchRollbackResult: "BranchRollbackResult",
	TypeGlobalCommit:         "GlobalCommit",
	TypeGlobalCommitResult:   "GlobalCommitResult",
	TypeGlobalRollback:       "GlobalRollback",
	TypeGlobalRollbackResult: "GlobalRollbackResult",
	TypeBranchRegister:       "BranchRegister",
	TypeBranchRegisterResult: "BranchRegisterResult",
	TypeBranchReport:         "BranchReport",
	TypeBranchReportResult:   "BranchReportResult",
	TypeGlobalStatus:         "GlobalStatus",
	TypeGlobalStatusResult:   "GlobalStatusResult",
	TypeGlobalReport:         "GlobalReport",
	TypeGlobalReportResult:   "GlobalReportResult",
	TypeGlobalLockQuery:      "GlobalLockQuery",
	TypeGlobalLockResult:     "GlobalLockResult",
	TypeMerged:               "Merged",
	TypeMergedResult:         "MergedResult",
	TypeRegisterTM:           "RegisterTM",
	TypeRegisterTMResult:     "RegisterTMResult",
	TypeRegisterRM:           "RegisterRM",
	TypeRegisterRMResult:     "RegisterRMResult",
	TypeUnregisterRM:         "UnregisterRM",
	TypeUnregisterRMResult:   "UnregisterRMResult",
	TypeUndoLogDelete:        "UndoLogDelete",
	TypeHeartbeat:            "Heartbeat",
	TypeBatchResult:          "BatchResult",
}

// String returns the name of the constant without the prefix "Type", or the number if the code is unknown.
func (v TypeCode) String() string { return nameOf(typeCodeNames, v) }

// Message is a message of Seata's protocol. Its only implementations are pointers to the message structs of this
// package.
type Message interface {
	// TypeCode returns the code that identifies the message's type on the wire.
	TypeCode() TypeCode
}

// Heartbeat is a ping or a pong. It has no body; the frame's message type distinguishes the two.
type Heartbeat struct{}

// Identity describes a client when it registers a connection, which Seata calls a channel (AbstractIdentifyRequest).
type Identity struct {
	// Version is the client's Seata version, such as "2.5.0".
	Version       string
	ApplicationID string
	// Group is the transaction service group.
	Group string
	// ExtraData carries newline-separated key=value pairs: credentials and the
	// client's address.
	ExtraData string
}

// RegisterTM registers a connection as that of a transaction manager (TM).
type RegisterTM struct{ Identity }

// RegisterRM registers a connection as that of a resource manager (RM), and lists the resources that it serves.
type RegisterRM struct {
	Identity
	// ResourceIDs is a comma-separated list. It is empty if a client registers again before it has any resources.
	ResourceIDs string
}

// UnregisterRM removes resources from a connection (Seata 2.6 and later).
type UnregisterRM struct {
	Identity
	ResourceIDs string
}

// RegisterTMResult is the response to RegisterTM. Frames of version 0 and 1 carry only Identified and Version. Frames
// of version 2 also carry Result.
type RegisterTMResult struct {
	Result
	Identified bool
	Version    string
}

// RegisterRMResult is the response to RegisterRM. It has the same layout as RegisterTMResult.
type RegisterRMResult struct {
	Result
	Identified bool
	Version    string
}

// UnregisterRMResult is the response to UnregisterRM. It has the same layout as RegisterTMResult.
type UnregisterRMResult struct {
	Result
	Identified bool
	Version    string
}

// Result holds the fields with which every response begins (AbstractResultMessage). Message is sent only if Code is
// ResultFailed, and is truncated to 32767 bytes.
type Result struct {
	Code    ResultCode
	Message string
}

// TxResult holds the fields with which every response about a transaction begins (AbstractTransactionResponse).
type TxResult struct {
	Result
	Exception ExceptionCode
}

// head gives access to the TxResult of any response that embeds it.
func (r *TxResult) head() *TxResult { return r }

// ResultOf returns the TxResult of a response about a transaction. For any other message it returns false.
func ResultOf(m Message) (TxResult, bool) {
	response, ok := m.(interface{ head() *TxResult })
	if !ok {
		return TxResult{}, false
	}
	return *response.head(), true
}

// Recode replaces the exception code in a response about a transaction with the result of code. It does nothing for
// other messages.
func Recode(m Message, code func(ExceptionCode) ExceptionCode) {
	if response, ok := m.(interface{ head() *TxResult }); ok {
		response.head().Exception = code(response.head().Exception)
	}
}

// OK returns the TxResult of a successful response.
func OK() TxResult { return TxResult{Result: Result{Code: ResultSuccess}} }

// Failure returns the TxResult of a failed response.
func Failure(code ExceptionCode, message string) TxResult {
	return TxResult{Result: Result{Code: ResultFailed, Message: message}, Exception: code}
}

// GlobalBegin asks for a new global transaction.
type GlobalBegin struct {
	// TimeoutMillis is the transaction's timeout, after which the coordinator rolls it back.
	TimeoutMillis int32
	Name          string
}

// GlobalBeginResult is the response to GlobalBegin.
type GlobalBeginResult struct {
	TxResult
	XID       string
	ExtraData string
}

// Global is the body that GlobalCommit, GlobalRollback and GlobalStatusRequest share.
type Global struct {
	XID       string
	ExtraData string
}

// GlobalCommit asks the coordinator to commit a global transaction.
type GlobalCommit struct{ Global }

// GlobalRollback asks the coordinator to roll back a global transaction.
type GlobalRollback struct{ Global }

// GlobalStatusRequest asks for a global transaction's status.
type GlobalStatusRequest struct{ Global }

// GlobalReport reports the outcome of a saga, which runs in the client, to the coordinator.
type GlobalReport struct {
	Global
	Status GlobalStatus
}

// GlobalCommitResult is the response to GlobalCommit.
type GlobalCommitResult struct {
	TxResult
	Status GlobalStatus
}

// GlobalRollbackResult is the response to GlobalRollback.
type GlobalRollbackResult struct {
	TxResult
	Status GlobalStatus
}

// GlobalStatusResult is the response to GlobalStatusRequest.
type GlobalStatusResult struct {
	TxResult
	Status GlobalStatus
}

// GlobalReportResult is the response to GlobalReport.
type GlobalReportResult struct {
	TxResult
	Status GlobalStatus
}

// BranchRegister asks the coordinator to add a branch to a global transaction, and to lock the branch's rows.
type BranchRegister struct {
	XID        string
	Type       BranchType
	ResourceID string
	// LockKey lists the rows the branch changed: "table:pk,pk;table2:pk".
	LockKey         string
	ApplicationData string
}

// BranchRegisterResult is the response to BranchRegister.
type BranchRegisterResult struct {
	TxResult
	BranchID int64
}

// GlobalLockQuery asks whether rows are free of other transactions' locks.
type GlobalLockQuery struct {
	XID             string
	Type            BranchType
	ResourceID      string
	LockKey         string
	ApplicationData string
}

// GlobalLockQueryResult is the response to GlobalLockQuery.
type GlobalLockQueryResult struct {
	TxResult
	Lockable bool
}

// BranchReport reports the result of a branch's phase one to the coordinator.
type BranchReport struct {
	XID        string
	BranchID   int64
	Status     BranchStatus
	ResourceID string
	// ApplicationData, if it is not empty, replaces the application data that is stored with the branch.
	ApplicationData string
	Type            BranchType
}

// BranchReportResult is the response to BranchReport.
type BranchReportResult struct{ TxResult }

// BranchOrder is the body of a phase-two request (an "order"), which the coordinator sends to a resource manager.
// BranchCommit and BranchRollback share it.
type BranchOrder struct {
	XID             string
	BranchID        int64
	Type            BranchType
	ResourceID      string
	ApplicationData string
}

// BranchCommit is the phase-two request to commit a branch.
type BranchCommit struct{ BranchOrder }

// BranchRollback is the phase-two request to roll a branch back.
type BranchRollback struct{ BranchOrder }

// BranchOutcome is the body that the responses to BranchCommit and BranchRollback share.
type BranchOutcome struct {
	TxResult
	XID      string
	BranchID int64
	Status   BranchStatus
}

// BranchCommitResult is the response to BranchCommit.
type BranchCommitResult struct{ BranchOutcome }

// BranchRollbackResult is the response to BranchRollback.
type BranchRollbackResult struct{ BranchOutcome }

// UndoLogDelete asks a resource manager to delete the undo records that are older than SaveDays. It has no response.
type UndoLogDelete struct {
	Type       BranchType
	ResourceID string
	SaveDays   int16
}

// Merged carries several requests in one frame (MergedWarpMessage). IDs[i] is the request ID of Messages[i]. Clients
// older than 1.5.0 send no IDs, and expect a MergedResult.
type Merged struct {
	Messages []Message
	IDs      []int32
}

// MergedResult is the response to Merged. Messages[i] is the response to the request at index i.
type MergedResult struct{ Messages []Message }

// BatchResult carries the responses to requests from several frames. IDs[i] is the ID of the request to which
// Messages[i] responds.
type BatchResult struct {
	Messages []Message
	IDs      []int32
}

func (*Heartbeat) TypeCode() TypeCode             { return TypeHeartbeat }
func (*RegisterTM) TypeCode() TypeCode            { return TypeRegisterTM }
func (*RegisterTMResult) TypeCode() TypeCode      { return TypeRegisterTMResult }
func (*RegisterRM) TypeCode() TypeCode            { return TypeRegisterRM }
func (*RegisterRMResult) TypeCode() TypeCode      { return TypeRegisterRMResult }
func (*UnregisterRM) TypeCode() TypeCode          { return TypeUnregisterRM }
func (*UnregisterRMResult) TypeCode() TypeCode    { return TypeUnregisterRMResult }
func (*GlobalBegin) TypeCode() TypeCode           { return TypeGlobalBegin }
func (*GlobalBeginResult) TypeCode() TypeCode     { return TypeGlobalBeginResult }
func (*GlobalCommit) TypeCode() TypeCode          { return TypeGlobalCommit }
func (*GlobalCommitResult) TypeCode() TypeCode    { return TypeGlobalCommitResult }
func (*GlobalRollback) TypeCode() TypeCode        { return TypeGlobalRollback }
func (*GlobalRollbackResult) TypeCode() TypeCode  { return TypeGlobalRollbackResult }
func (*GlobalStatusRequest) TypeCode() TypeCode   { return TypeGlobalStatus }
func (*GlobalStatusResult) TypeCode() TypeCode    { return TypeGlobalStatusResult }
func (*GlobalReport) TypeCode() TypeCode          { return TypeGlobalReport }
func (*GlobalReportResult) TypeCode() TypeCode    { return TypeGlobalReportResult }
func (*BranchRegister) TypeCode() TypeCode        { return TypeBranchRegister }
func (*BranchRegisterResult) TypeCode() TypeCode  { return TypeBranchRegisterResult }
func (*GlobalLockQuery) TypeCode() TypeCode       { return TypeGlobalLockQuery }
func (*GlobalLockQueryResult) TypeCode() TypeCode { return TypeGlobalLockResult }
func (*BranchReport) TypeCode() TypeCode          { return TypeBranchReport }
func (*BranchReportResult) TypeCode() TypeCode    { return TypeBranchReportResult }
func (*BranchCommit) TypeCode() TypeCode          { return TypeBranchCommit }
func (*BranchCommitResult) TypeCode() TypeCode    { return TypeBranchCommitResult }
func (*BranchRollback) TypeCode() TypeCode        { return TypeBranchRollback }
func (*BranchRollbackResult) TypeCode() TypeCode  { return TypeBranchRollbackResult }
func (*UndoLogDelete) TypeCode() TypeCode         { return TypeUndoLogDelete }
func (*Merged) TypeCode() TypeCode                { return TypeMerged }
func (*MergedResult) TypeCode() TypeCode          { return TypeMergedResult }
func (*BatchResult) TypeCode() TypeCode           { return TypeBatchResult }
