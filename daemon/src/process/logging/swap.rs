//! A layer or filter that can be replaced while other threads log.
//!
//! `tracing_subscriber::reload` has a lock, for which a real-time thread would wait while a normal one holds it.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Metadata};
use tracing_subscriber::Registry;
use tracing_subscriber::layer::{Context, Filter, Layer};

use super::{Destination, DestinationFilter};

/// One destination with its filter, or none. It passes on only events, because the daemon has no spans.
#[derive(Clone, Default)]
pub(super) struct Slot(Arc<ArcSwapOption<(Destination, DestinationFilter)>>);

impl Slot {
    pub(super) fn set(&self, contents: Option<(Destination, DestinationFilter)>) {
        self.0.store(contents.map(Arc::new));
    }
}

impl Layer<Registry> for Slot {
    fn on_event(&self, event: &Event<'_>, context: Context<'_, Registry>) {
        if let Some((destination, _)) = self.0.load().as_deref() {
            destination.on_event(event, context);
        }
    }
}

impl Filter<Registry> for Slot {
    fn enabled(&self, metadata: &Metadata<'_>, context: &Context<'_, Registry>) -> bool {
        self.0.load().as_deref().is_some_and(|(_, filter)| filter.enabled(metadata, context))
    }

    fn callsite_enabled(&self, metadata: &'static Metadata<'static>) -> Interest {
        self.0.load().as_deref().map_or_else(Interest::never, |(_, filter)| filter.callsite_enabled(metadata))
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        self.0.load().as_deref().map_or(Some(LevelFilter::OFF), |(_, filter)| filter.max_level_hint())
    }
}
