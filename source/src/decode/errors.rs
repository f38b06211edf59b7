//! Collects an object's field errors while decoding continues.

use super::FieldError;

/// The maximum number of errors kept. Errors for a long list of invalid values would use many times the list's own memory.
const MAX_ERRORS: usize = 100;

/// An object's field errors in order, up to `MAX_ERRORS`.
#[derive(Debug, Default)]
pub(super) struct Errors(Vec<FieldError>);

impl Errors {
    pub(super) fn push(&mut self, error: FieldError) {
        self.extend([error]);
    }

    pub(super) fn any(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns the value, or records the error and returns `None`.
    pub(super) fn ok<T>(&mut self, read: Result<T, FieldError>) -> Option<T> {
        read.map_err(|error| self.push(error)).ok()
    }

    /// Returns the value, or records the error and returns `default`.
    pub(super) fn or<T>(&mut self, read: Result<T, FieldError>, default: T) -> T {
        self.ok(read).unwrap_or(default)
    }

    /// Returns the value, or records the error and returns the type's default.
    pub(super) fn or_default<T: Default>(&mut self, read: Result<T, FieldError>) -> T {
        self.ok(read).unwrap_or_default()
    }

    /// Splits an object's field errors into the first error and the remaining ones.
    pub(super) fn split(self) -> (Option<FieldError>, Vec<FieldError>) {
        let mut errors = self.0.into_iter();
        (errors.next(), errors.collect())
    }
}

impl Extend<FieldError> for Errors {
    fn extend<I: IntoIterator<Item = FieldError>>(&mut self, errors: I) {
        let room = MAX_ERRORS - self.0.len();
        self.0.extend(errors.into_iter().take(room));
    }
}

impl IntoIterator for Errors {
    type Item = FieldError;
    type IntoIter = std::vec::IntoIter<FieldError>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}
