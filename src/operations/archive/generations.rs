//! Lists and deletes the generations of a data cluster.

use pyql_base::error::Result;
use pyql_types::id::{ClusterId, Index};

use crate::archive::Archive;
use crate::layout::{File, Generation, cluster_folder};

/// A generation with its files.
pub(crate) struct Listing {
    pub(crate) generation: Generation,
    pub(crate) files: Vec<File>,
}

impl Listing {
    pub(crate) async fn of(archive: &Archive, generation: Generation) -> Result<Listing> {
        let files = archive.files(&generation.folder()).await?;
        Ok(Listing { generation, files })
    }

    /// The times of the complete backups, the oldest first. There are two if a deposed leader has
    /// completed one, too.
    pub(crate) fn backups(&self) -> impl DoubleEndedIterator<Item = i64> {
        self.files.iter().filter_map(|file| match file {
            File::Backup { time } => Some(*time),
            _ => None,
        })
    }

    /// The number of pieces of all backups, also of unfinished ones.
    pub(crate) fn pieces(&self) -> usize {
        let is_piece = |file: &&File| matches!(file, File::Copy { .. });
        self.files.iter().filter(is_piece).count()
    }

    /// The indexes after and up to which the segments have entries, in order. They can overlap.
    pub(crate) fn segments(&self) -> impl DoubleEndedIterator<Item = (Index, Index)> {
        self.files.iter().filter_map(|file| match file {
            File::Segment { after, upto } => Some((*after, *upto)),
            _ => None,
        })
    }
}

/// The generations of a data cluster, the oldest first.
pub(crate) async fn list(archive: &Archive, cluster: ClusterId) -> Result<Vec<Generation>> {
    let names = archive.folders(&cluster_folder(cluster)).await?;
    let mut all: Vec<_> = names
        .iter()
        .filter_map(|name| Generation::parse(cluster, name))
        .collect();
    all.sort();
    Ok(all)
}

/// The generations of a data cluster with their files, the oldest first.
pub(crate) async fn listings(archive: &Archive, cluster: ClusterId) -> Result<Vec<Listing>> {
    let mut listings = Vec::new();
    for generation in list(archive, cluster).await? {
        listings.push(Listing::of(archive, generation).await?);
    }
    Ok(listings)
}

/// Deletes the generations that no point in time from `oldest` on needs: those before the last one with a
/// backup that is not later.
pub(crate) async fn expire(archive: &Archive, cluster: ClusterId, oldest: i64) -> Result<()> {
    let all = list(archive, cluster).await?;
    for (position, generation) in all.iter().enumerate().skip(1).rev() {
        if generation.begun <= oldest
            && Listing::of(archive, *generation)
                .await?
                .backups()
                .any(|time| time <= oldest)
        {
            return delete(archive, &all[..position]).await;
        }
    }
    Ok(())
}

/// Deletes generations. If that breaks off, no backup is left without its pieces.
pub(crate) async fn delete(archive: &Archive, generations: &[Generation]) -> Result<()> {
    for generation in generations {
        let files = Listing::of(archive, *generation).await?.files;
        archive.delete(&generation.folder(), &files).await?;
    }
    Ok(())
}
