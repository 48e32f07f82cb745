//! Requests and replies of the client libraries: C structures in the host's byte order, addressed by field offsets.
//!
//! A request starts with its id at 0 and its size at 8. A response or event also has an error code at 16.

use bytes::Bytes;

/// Bytes of a request's header.
pub(crate) const REQUEST_HEADER: usize = 16;
/// Bytes of a response's or event's header.
const REPLY_HEADER: usize = 24;

/// The failures among the values of `cs_error_t`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CsError {
    TryAgain = 6,
    InvalidParam = 7,
    BadHandle = 9,
    Busy = 10,
    Access = 11,
    NotExist = 12,
    NameTooLong = 13,
    Exist = 14,
    NoSpace = 15,
    Interrupt = 16,
    NoResources = 18,
    NotSupported = 19,
    FailedOperation = 21,
    MessageError = 22,
    TooBig = 26,
    NoSections = 27,
    TooManyGroups = 30,
}

const CS_OK: u32 = 1;

/// `CS_TRACK_*`, as passed to the `trackstart` calls.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TrackFlags(pub(crate) u32);

impl TrackFlags {
    /// `CS_TRACK_CURRENT` or `CS_TRACK_CHANGES`.
    pub(crate) const fn wants_current(self) -> bool {
        self.0 & 3 != 0
    }

    /// `CS_TRACK_CHANGES` or `CS_TRACK_CHANGES_ONLY`.
    pub(crate) const fn wants_changes(self) -> bool {
        self.0 & 6 != 0
    }
}

/// Why a client loses its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Violation(pub(crate) &'static str);

const TOO_SHORT: Violation = Violation("a request is shorter than its contents");

/// A request, copied out of shared memory.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) id: u32,
    bytes: Bytes,
}

impl Request {
    pub(crate) fn parse(bytes: Bytes) -> Result<Self, Violation> {
        let mut request = Self { id: 0, bytes };
        request.id = request.u32(0)?;
        if request.bytes.len() < REQUEST_HEADER || request.u32(8)? as usize != request.bytes.len() {
            return Err(Violation("a request's header has the wrong size"));
        }
        Ok(request)
    }

    pub(crate) fn slice(&self, offset: usize, length: usize) -> Result<Bytes, Violation> {
        let end = offset.checked_add(length).filter(|end| *end <= self.bytes.len()).ok_or(TOO_SHORT)?;
        Ok(self.bytes.slice(offset..end))
    }

    pub(crate) fn array<const N: usize>(&self, offset: usize) -> Result<[u8; N], Violation> {
        self.bytes.get(offset..).and_then(<[u8]>::first_chunk).copied().ok_or(TOO_SHORT)
    }

    pub(crate) fn u32(&self, offset: usize) -> Result<u32, Violation> {
        self.array(offset).map(u32::from_ne_bytes)
    }

    pub(crate) fn u64(&self, offset: usize) -> Result<u64, Violation> {
        self.array(offset).map(u64::from_ne_bytes)
    }

    /// The bytes of a `char[capacity]` before its first NUL.
    pub(crate) fn c_string(&self, offset: usize, capacity: usize) -> Result<Vec<u8>, Violation> {
        Ok(self.slice(offset, capacity)?.iter().copied().take_while(|byte| *byte != 0).collect())
    }
}

/// The fields of a response or event, behind room for its header. Gaps are zero.
#[derive(Clone, Debug)]
pub(crate) struct Fields(Vec<u8>);

impl Fields {
    pub(crate) fn new() -> Self {
        Self::sized(REPLY_HEADER)
    }

    /// With at least `size` bytes.
    pub(crate) fn sized(size: usize) -> Self {
        Self(vec![0; size]).u32(16, CS_OK)
    }

    pub(crate) fn bytes(mut self, offset: usize, bytes: &[u8]) -> Self {
        let end = offset + bytes.len();
        if self.0.len() < end {
            self.0.resize(end, 0);
        }
        self.0[offset..end].copy_from_slice(bytes);
        self
    }

    pub(crate) fn u32(self, offset: usize, value: u32) -> Self {
        self.bytes(offset, &value.to_ne_bytes())
    }

    pub(crate) fn u64(self, offset: usize, value: u64) -> Self {
        self.bytes(offset, &value.to_ne_bytes())
    }

    /// A length in a 32-bit field.
    pub(crate) fn count(self, offset: usize, count: usize) -> Self {
        self.u32(offset, u32::try_from(count).unwrap_or(u32::MAX))
    }

    pub(crate) fn list(self, offset: usize, values: &[u32]) -> Self {
        let bytes: Vec<u8> = values.iter().flat_map(|value| value.to_ne_bytes()).collect();
        self.bytes(offset, &bytes)
    }

    /// Text in a `char[capacity]`, cut so that a NUL follows.
    pub(crate) fn c_string(self, offset: usize, capacity: usize, text: &[u8]) -> Self {
        self.bytes(offset + capacity - 1, &[0]).bytes(offset, &text[..text.len().min(capacity - 1)])
    }

    /// Fills in the header.
    pub(crate) fn finish(self, id: u32) -> Vec<u8> {
        self.finish_before(id, 0)
    }

    /// The same, for fields that `following` more bytes are sent behind.
    pub(crate) fn finish_before(self, id: u32, following: usize) -> Vec<u8> {
        let size = self.0.len() + following;
        self.u32(0, id).count(8, size).0
    }

    fn failed(size: usize, error: CsError) -> Self {
        Self::sized(size).u32(16, error as u32)
    }
}

/// The result of a call.
pub(crate) type Outcome = Result<Fields, CsError>;

/// The response to a call.
pub(crate) fn response(id: u32, outcome: Outcome) -> Vec<u8> {
    outcome.unwrap_or_else(|error| Fields::failed(REPLY_HEADER, error)).finish(id)
}

/// What became of a request.
#[derive(Debug)]
pub(crate) enum Handled {
    /// Send this response.
    Reply(u32, Outcome),
    /// It has no response, or gets it later.
    Silent,
    /// The response with this id follows when the daemon has carried out the command.
    Deferred(u32, crate::Command),
    /// Offer the request again later, and no other one of this client before it.
    Blocked,
}

impl Handled {
    /// A response whose first `size` bytes the library uses even after a failure.
    pub(crate) fn padded(id: u32, size: usize, outcome: Outcome) -> Self {
        Self::Reply(id, Ok(outcome.unwrap_or_else(|error| Fields::failed(size, error))))
    }

    /// A response without fields.
    pub(crate) fn status(id: u32, result: Result<(), CsError>) -> Self {
        Self::Reply(id, result.map(|()| Fields::new()))
    }
}

/// A request that no version of the library sends.
pub(crate) const UNKNOWN_REQUEST: Violation = Violation("an unknown request");
