//! Says which part of a message or record is malformed, and how.

/// A field of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Field {
    /// The magic number of a connection.
    Magic,
    /// The protocol version.
    ProtocolVersion,
    /// A node's reply to a new connection.
    Greeting,
    /// Reserved bits or bytes, which must be zero.
    Reserved,
    /// The length of a frame.
    FrameLength,
    /// The header of a frame.
    Header,
    /// The opcode of a request.
    Opcode,
    /// The consistency level.
    Level,
    /// The flags for optional fields.
    Flags,
    /// The fixed fields of an opcode or of a kind of reply.
    Operands,
    /// The condition of a write.
    Condition,
    /// The expiry of a key.
    Expiry,
    /// A version.
    Version,
    /// A key.
    Key,
    /// A value.
    Value,
    /// The number of requests or outcomes in a batch.
    BatchCount,
    /// A request or an outcome in a batch.
    BatchItem,
    /// The outcome: done, refused or unknown.
    Outcome,
    /// The kind of a reply.
    ReplyKind,
    /// The reason for a refusal.
    Reason,
    /// Text for users.
    Message,
    /// A statistics counter or latency.
    Stats,
    /// The description of a cluster in JSON.
    Description,
    /// Bytes after the last field.
    End,
}

impl std::fmt::Display for Field {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Magic => "the magic number",
            Self::ProtocolVersion => "the protocol version",
            Self::Greeting => "the greeting",
            Self::Reserved => "the reserved bytes",
            Self::FrameLength => "the frame length",
            Self::Header => "the header",
            Self::Opcode => "the opcode",
            Self::Level => "the level",
            Self::Flags => "the flags",
            Self::Operands => "the operands",
            Self::Condition => "the condition",
            Self::Expiry => "the expiry",
            Self::Version => "the version",
            Self::Key => "the key",
            Self::Value => "the value",
            Self::BatchCount => "the batch count",
            Self::BatchItem => "the batch item",
            Self::Outcome => "the outcome",
            Self::ReplyKind => "the reply kind",
            Self::Reason => "the reason",
            Self::Message => "the message",
            Self::Stats => "the stats",
            Self::Description => "the description of the cluster",
            Self::End => "the end of the frame",
        })
    }
}

/// What is wrong with a field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The message ends before the field does.
    Truncated,
    /// The field exceeds its limit.
    TooLarge,
    /// The number is undefined, or reserved bits are set.
    Undefined,
    /// The field is not allowed in this message.
    Misplaced,
    /// The text is not UTF-8.
    NotText,
}

impl std::fmt::Display for Fault {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Truncated => "is cut short",
            Self::TooLarge => "is too large",
            Self::Undefined => "is not defined",
            Self::Misplaced => "does not belong here",
            Self::NotText => "is not UTF-8",
        })
    }
}
